package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/model/specs"
)

const mirrorExample = "x-warren: {mirrored: true, size: 20G}"

// mirrorSize reads x-warren of a volume. It returns the size of a mirrored volume, and otherwise 0. It
// warns of all keys that it does not understand, so that the user notices a missing mirror. Only
// the key mirrored can make the file invalid: earlier versions ignored x-warren here.
func (c *converter) mirrorSize(key string, v types.VolumeConfig) int64 {
	extension := v.Extensions["x-warren"]
	if extension == nil {
		for _, name := range slices.Sorted(maps.Keys(v.Extensions)) {
			if settings, _ := v.Extensions[name].(map[string]any); settings["mirrored"] != nil {
				c.note(c.root.near("volumes", key, name), name, "volume %s is not mirrored, because Warren ignores %s: write x-warren", key, name)
			}
		}
		return c.defaultMirrorSize(key, v)
	}
	at := func(name string) Position { return c.root.near("volumes", key, "x-warren", name) }
	wrong := func(name, format string, args ...any) {
		c.problem(at(name), "volume %s: %s", key, fmt.Sprintf(format, args...))
	}
	settings, isMapping := extension.(map[string]any)
	if !isMapping {
		c.note(at(""), "x-warren", "volume %s is not mirrored: x-warren must be a mapping, such as %s", key, mirrorExample)
	}
	_, chosen := settings["mirrored"]
	forAll := c.stack.Spec.GetMirroredBytes()
	if !chosen && forAll > 0 && settings["size"] != nil {
		settings, chosen = maps.Clone(settings), true
		settings["mirrored"] = true
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		switch {
		case name == "size" && !chosen:
			c.note(at(name), name, "volume %s is not mirrored, so its size has no effect: add mirrored: true", key)
		case name != "size" && name != "mirrored" && name != "backup":
			c.note(at(name), name, "volume %s: x-warren has no key %s, so it has no effect: write for example %s",
				key, name, mirrorExample)
		}
	}
	text := fmt.Sprint(settings["mirrored"]) // variables have made text of some values
	mirrored, notBool := strconv.ParseBool(text)
	size := specflags.DiskSize(forAll)
	var notSize error
	if given := settings["size"]; given != nil && given != "" {
		notSize = size.UnmarshalText(fmt.Append(nil, given))
	}
	switch {
	case chosen && settings["mirrored"] == nil:
		wrong("mirrored", "mirrored has no value: write true or false")
	case chosen && notBool != nil:
		wrong("mirrored", "mirrored must be true or false, not %q", text)
	case !chosen:
		return c.defaultMirrorSize(key, v)
	case !mirrored: // mirrored: ${MIRRORED} lets one file serve clusters with and without mirrors
		c.stack.Spec.UnmirroredVolumes = append(c.stack.Spec.UnmirroredVolumes, v.Name)
	case notSize != nil:
		wrong("size", "%s", notSize)
	case size == 0:
		wrong("mirrored", "a mirrored volume needs a size: write for example %s", mirrorExample)
	case bool(v.External):
		wrong("mirrored", "a deploy does not change an external volume: remove x-warren, and run `warrenctl volume mirror %s --size SIZE`", v.Name)
	case strings.Contains(v.Name, "{{"):
		wrong("mirrored", "a volume with a template in its name cannot be mirrored here: "+
			"create each volume with `warrenctl volume create --mirrored`")
	default:
		return int64(size)
	}
	return 0
}

// topMirror reads the size of all mirrored volumes from x-warren at the top of the files. Mistakes are only
// warnings, because earlier versions ignored these keys.
func (c *converter) topMirror() {
	key, given := c.root.at("x-warren", "mirrored"), c.root.at("x-warren", "size")
	warn := func(at *entry, why string) {
		c.addNote(Note{Position: at.Position, Key: "mirrored", Text: "the volumes are not mirrored: " + why, Warning: true})
	}
	if key == nil {
		if meant := cmp.Or(c.root.at("x-warren", "mirror"), given); meant != nil {
			warn(meant, "the key mirrored is missing; write for example "+mirrorExample)
		}
		return
	}
	var size specflags.DiskSize
	switch mirrored, notBool := strconv.ParseBool(key.text()); {
	case notBool != nil:
		warn(key, "mirrored must be true or false")
	case !mirrored:
	case given == nil || size.UnmarshalText([]byte(given.text())) != nil || size == 0:
		warn(cmp.Or(given, key), "they need a size with a unit; write for example "+mirrorExample)
	case specs.CheckMirrorSize(int64(size)) != "":
		warn(given, specs.CheckMirrorSize(int64(size)))
	default:
		c.stack.Spec.MirroredBytes, c.stack.fields["spec.mirrored_bytes"] = int64(size), key.Position
	}
}

// defaultMirrorSize returns the size from the top of the files, or 0 if it does not apply to a volume.
func (c *converter) defaultMirrorSize(key string, v types.VolumeConfig) int64 {
	size := c.stack.Spec.GetMirroredBytes()
	switch {
	case size == 0 || bool(v.External) || specs.IsOnServer(v.DriverOpts):
	case strings.Contains(v.Name, "{{") || !specs.IsLocalVolume(v.DriverOpts):
		c.note(c.root.near("volumes", key), "mirrored", "volume %s is not mirrored, because it has a template in its name, or driver_opts: "+
			"to accept this, give it x-warren: {mirrored: false}", key)
	default:
		return size
	}
	return 0
}

// misplacedMirrors warns of x-warren in the mounts of a service, where it has no effect.
func (c *converter) misplacedMirrors(name string, service types.ServiceConfig) {
	for _, v := range service.Volumes {
		extensions := []types.Extensions{v.Extensions}
		if v.Volume != nil {
			extensions = append(extensions, v.Volume.Extensions)
		}
		for _, e := range extensions {
			if settings, _ := e["x-warren"].(map[string]any); settings["mirrored"] != nil {
				c.note(c.root.at("services", name, "volumes").item(v.Target), "mirrored",
					"service %s: mirrored has no effect in a mount: write %s below the volume in the top-level key volumes",
					name, mirrorExample)
			}
		}
	}
}
