package dockerapi

import (
	"cmp"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The options that limit the files in which the node keeps the output. They exist for each driver. With
// drivers that send the output to another system, Docker's names begin with cachePrefix.
const (
	maxSize     = "max-size"
	maxFile     = "max-file"
	cachePrefix = "cache-"
)

// logToDocker returns the log driver of a task, or nil if the task has no settings for its output.
func logToDocker(l *warrenv1.LogOptions) *swarm.Driver {
	switch {
	case l == nil:
		return nil
	case l.GetDriver() == warrenv1.LogDriver_LOG_DRIVER_NONE:
		return &swarm.Driver{Name: "none"}
	}
	to := &swarm.Driver{Name: "json-file", Options: maps.Clone(orEmpty(l.GetOptions()))}
	if logdriver.Forwards(l.GetDriver()) {
		to.Name = logdriver.Name(l.GetDriver())
	}
	if size := l.GetMaxSizeBytes(); size > 0 {
		to.Options[maxSize] = humanSize(size)
	}
	if files := l.GetMaxFiles(); files > 0 {
		to.Options[maxFile] = strconv.FormatUint(uint64(files), 10)
	}
	return to
}

// humanSize returns a size as people write it, such as 10m. Ansible updates a service whose log options
// are not the same text.
func humanSize(size int64) string {
	for _, unit := range []struct {
		name  string
		bytes int64
	}{{"g", units.GB}, {"m", units.MB}, {"k", units.KB}} {
		if size%unit.bytes == 0 {
			return strconv.FormatInt(size/unit.bytes, 10) + unit.name
		}
	}
	return strconv.FormatInt(size, 10)
}

func logFromDocker(d *swarm.Driver) (*warrenv1.LogOptions, error) {
	if d == nil {
		return nil, nil //nolint:nilnil // no settings
	}
	to := &warrenv1.LogOptions{}
	switch d.Name {
	case "none":
		return &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_NONE}, nil
	case "", "json-file", "local":
	default:
		var ok bool
		if to.Driver, ok = logdriver.ByName(d.Name); !ok {
			return nil, problem(http.StatusBadRequest, "there is no log driver %s: use json-file, local, none, %s", d.Name, strings.Join(logdriver.Names(), ", "))
		}
		to.Options = maps.Clone(orNone(d.Options))
		for _, name := range []string{maxSize, maxFile} {
			delete(to.Options, name)
			delete(to.Options, cachePrefix+name)
		}
	}
	if text := cmp.Or(d.Options[maxSize], d.Options[cachePrefix+maxSize]); text != "" {
		size, err := units.FromHumanSize(text) // as in moby: daemon/logger/jsonfilelog
		if err != nil {
			return nil, problem(http.StatusBadRequest, "the log option max-size is %q: write for example 10m", text)
		}
		to.MaxSizeBytes = size
	}
	if text := cmp.Or(d.Options[maxFile], d.Options[cachePrefix+maxFile]); text != "" {
		files, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, problem(http.StatusBadRequest, "the log option max-file is %q: write a number", text)
		}
		to.MaxFiles = uint32(files)
	}
	return orNil(to), nil
}
