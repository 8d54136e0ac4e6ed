package devices

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	"tags.cncf.io/container-device-interface/pkg/parser"

	"github.com/cuemby/warren/internal/texts"
)

// Devices provides the devices that the CDI files of this machine describe. It is safe for
// concurrent use.
type Devices struct {
	dirs   []string
	logger *slog.Logger

	mu       sync.Mutex
	problems string // the problems that were logged last
}

// New returns the devices that the CDI files in `dirs` describe. Without `dirs`, it uses the
// folders that CDI specifies: /etc/cdi and /var/run/cdi. Files in later folders have precedence.
func New(logger *slog.Logger, dirs ...string) *Devices {
	if len(dirs) == 0 {
		dirs = cdi.DefaultSpecDirs
	}
	return &Devices{dirs: dirs, logger: logger}
}

// read returns the content of the CDI files, and the names of the devices of each kind. Call it
// again for each use: when a driver is loaded again, its devices can get other numbers.
func (d *Devices) read() (*cdi.Cache, map[string][]string) {
	files, err := cdi.NewCache(cdi.WithSpecDirs(d.dirs...), cdi.WithAutoRefresh(false))
	if err != nil {
		d.logProblems(err.Error())
		return nil, nil
	}
	var problems []string
	for path, errs := range files.GetErrors() {
		problems = append(problems, path+": "+errors.Join(errs...).Error())
	}
	slices.Sort(problems)
	d.logProblems(strings.Join(problems, "; "))
	return files, kinds(files)
}

// logProblems logs the problems of the CDI files, unless they are the same as in the last call.
func (d *Devices) logProblems(problems string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.problems != problems && problems != "" {
		d.logger.Warn("tasks cannot use the devices of some CDI files", "error", problems)
	}
	d.problems = problems
}

// everything is the device name "all", which stands for all devices of a kind. The vendors' tools
// add a device with this name to their CDI files.
const everything = "all"

// noDevice is an environment variable that marks a CDI file without real devices. nvidia-ctk writes
// such a file if the driver is not loaded. CDI allows no file without devices, so the file
// describes one device, which only sets this variable (emptyDeviceSpecGenerator in
// nvidia-container-toolkit's pkg/nvcdi/lib-nvml.go).
const noDevice = "NVCT_EMPTY_DEVICE="

// kinds returns the names of the devices of each kind. Vendors' tools give each device several
// names, such as its number and its serial number. A container gets the same device whichever of
// these names is used. So kinds returns only the shortest name of each device.
func kinds(files *cdi.Cache) map[string][]string {
	named := map[string]map[string]string{} // the shortest name of each device, by kind and by the device's changes to a container
	for _, qualified := range files.ListDevices() {
		device := files.GetDevice(qualified)
		if slices.Contains(device.ContainerEdits.Env, noDevice) {
			continue
		}
		vendor, class, name, err := parser.ParseQualifiedName(qualified)
		content, jsonErr := json.Marshal(device.ContainerEdits)
		if errors.Join(err, jsonErr) != nil {
			continue // cannot happen, because the library has checked the file
		}
		kind := vendor + "/" + class
		if named[kind] == nil {
			named[kind] = map[string]string{}
		}
		if known := named[kind][string(content)]; known == "" || compareNames(name, known) < 0 {
			named[kind][string(content)] = name
		}
	}
	all := map[string][]string{}
	for kind, names := range named {
		sorted := slices.SortedFunc(maps.Values(names), compareNames)
		if len(sorted) > 1 {
			sorted = slices.DeleteFunc(sorted, func(name string) bool { return name == everything })
		}
		all[kind] = sorted
	}
	return all
}

// compareNames puts shorter names first, so that 2 comes before 10.
func compareNames(a, b string) int {
	return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}

// Count returns the number of devices of each kind, such as nvidia.com/gpu: 2.
func (d *Devices) Count() map[string]int64 {
	_, all := d.read()
	if len(all) == 0 {
		return nil
	}
	counts := make(map[string]int64, len(all))
	for kind, names := range all {
		counts[kind] = int64(len(names))
	}
	return counts
}

// Choose returns the names of devices for a task, such as nvidia.com/gpu=0. The map `needed`
// contains the number of devices of each kind, or -1 for all devices of the kind. The list `inUse`
// contains the devices of other tasks. The list `previous` contains the devices that the task has
// had until now. The task gets these again if possible.
func (d *Devices) Choose(needed map[string]int64, inUse, previous []string) ([]string, error) {
	_, all := d.read()
	var chosen []string
	for _, kind := range slices.Sorted(maps.Keys(needed)) {
		have := make([]string, 0, len(all[kind]))
		for _, name := range all[kind] {
			have = append(have, parser.QualifiedName(splitKind(kind, name)))
		}
		free := slices.DeleteFunc(slices.Clone(have), func(name string) bool { return slices.Contains(inUse, name) })
		slices.SortStableFunc(free, func(a, b string) int {
			return cmp.Compare(index(previous, a), index(previous, b))
		})
		count := int(needed[kind])
		if needed[kind] < 0 {
			count = max(1, len(have))
		}
		if len(free) < count {
			return nil, lacking(kind, needed[kind], have, free, previous)
		}
		chosen = append(chosen, free[:count]...)
	}
	return chosen, nil
}

func splitKind(kind, name string) (vendor, class, device string) {
	vendor, class, _ = strings.Cut(kind, "/")
	return vendor, class, name
}

// index returns 0 if the list contains the name, and 1 otherwise. If names are sorted by this
// number, the names in the list come first.
func index(list []string, name string) int {
	if slices.Contains(list, name) {
		return 0
	}
	return 1
}

// lacking returns the error for a task that needs more devices than are free on this machine.
func lacking(kind string, needed int64, have, free, previous []string) error {
	var gone []string
	for _, name := range previous {
		if strings.HasPrefix(name, kind+"=") && !slices.Contains(have, name) {
			gone = append(gone, name)
		}
	}
	wants := "all devices"
	if needed > 0 {
		wants = texts.Plural(uint64(needed), "device")
	}
	state := fmt.Sprintf("this node has %d", len(have))
	if inUse := len(have) - len(free); inUse > 0 {
		state += fmt.Sprintf(", and other tasks use %d of them", inUse)
	}
	if len(gone) > 0 {
		state += "; no longer in its CDI files: " + strings.Join(gone, ", ")
	}
	return fmt.Errorf("the task needs %s of the kind %s, but %s", wants, kind, state)
}

// Inject adds the devices with these names to the spec of a container.
func (d *Devices) Inject(container *specs.Spec, names []string) error {
	if len(names) == 0 {
		return nil
	}
	files, _ := d.read()
	if files == nil {
		return errors.New("the CDI files of this node cannot be read")
	}
	if _, err := files.InjectDevices(container, names...); err != nil {
		return fmt.Errorf("add the devices %s to the container: %w", strings.Join(names, ", "), err)
	}
	return nil
}
