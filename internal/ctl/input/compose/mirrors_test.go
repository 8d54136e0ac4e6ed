package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
)

const withVolume = "services: {db: {image: postgres, volumes: ['data:/data']}}\nvolumes:\n  data: "

func TestComposeMirroredVolume(t *testing.T) {
	for volume, want := range map[string]int64{
		`{x-warren: {mirrored: true, size: 20G}}`:                     20 << 30,
		`{x-warren: {mirrored: "${UNSET:-true}", size: "1.5GiB"}}`:    3 << 29,
		`{x-warren: {mirrored: true, size: 1073741824}}`:              1 << 30,
		`{x-warren: {mirrored: "${UNSET:-false}", size: 1073741824}}`: 0,
		`{x-warren: {mirrored: true, size: 1G, backup: daily}}`:       1 << 30,
		`{x-warren: {}}`: 0,
	} {
		got := load(t, write(t, map[string]string{"compose.yaml": withVolume + volume})).Spec.GetVolumes()[0]
		if got.GetSizeBytes() != want || got.GetMirrored() != (want > 0) {
			t.Errorf("%s: got %v, want %d bytes", volume, got, want)
		}
	}
}

func TestComposeOverrideGrowsMirroredVolume(t *testing.T) {
	o := write(t, map[string]string{
		"compose.yaml": withVolume + "{x-warren: {mirrored: true, size: 1G}}", "larger.yaml": "volumes: {data: {x-warren: {size: 2G}}}",
	})
	o.Files = []string{"compose.yaml", "larger.yaml"}
	if got := load(t, o).Spec.GetVolumes()[0]; !got.GetMirrored() || got.GetSizeBytes() != 2<<30 {
		t.Errorf("got %v, want a mirrored volume of 2 GiB", got)
	}
}

func TestComposeMirrorMistakes(t *testing.T) {
	const mirrored = "x-warren: {mirrored: true, size: 1G}"
	for file, want := range map[string]string{
		withVolume + `{x-warren: {mirrored: true}}`:                                  "compose.yaml:3: volume data: a mirrored volume needs a size",
		withVolume + `{x-warren: {mirrored: 2, size: 1G}}`:                           "true or false",
		withVolume + `{x-warren: {mirrored: true, size: big}}`:                       `"big" is not a size`,
		withVolume + `{x-warren: {mirrored: true, size: 20}}`:                        "64",
		withVolume + `{mirrored: true}`:                                              "below the name of the volume",
		withVolume + `{x-warren: {mirrored: true, size: }}`:                          "needs a size",
		withVolume + `{external: true, ` + mirrored + `}`:                            "warrenctl volume mirror data",
		withVolume + `{name: "d-{{.Task.Slot}}", ` + mirrored + `}`:                  "template",
		withVolume + `{driver_opts: {type: tmpfs, device: tmpfs}, ` + mirrored + `}`: "mirrored",
		"volumes: {data: {}}\nservices: {db: {image: postgres, " + mirrored + "}}":   "mirrored",
	} {
		_, err := compose.Load(t.Context(), write(t, map[string]string{"compose.yaml": file}))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
	}
}

// Version 0.3.0 has deployed these files.
func TestComposeIgnoredVolumeSettingsWarn(t *testing.T) {
	const inMount = "volumes: {data: {}}\nservices: {db: {image: postgres, volumes: " +
		"[{type: volume, source: data, target: /d, x-warren: {mirrored: true, size: 1G}}]}}"
	for file, want := range map[string]string{
		withVolume + `{x-warren: {backup: daily}}`:          "backup: daily has no effect",
		withVolume + `{x-warren: {mirror: true, size: 1G}}`: "has no key mirror",
		withVolume + `{x-warren: {size: big}}`:              "add mirrored: true",
		withVolume + `{x-warren: mirrored}`:                 "must be a mapping",
		inMount:                                             "no effect in a mount",
	} {
		stack := load(t, write(t, map[string]string{"compose.yaml": file}))
		notes := fmt.Sprintf("%#v", stack.Notes)
		if !strings.Contains(notes, want) || stack.Spec.GetVolumes()[0].GetMirrored() {
			t.Errorf("%s: got %v with the warnings %s, want %q", file, stack.Spec.GetVolumes(), notes, want)
		}
	}
}

func TestComposeMirrorsAllVolumes(t *testing.T) {
	const top = "x-warren: {mirrored: '${UNSET:-true}', size: 2G}\n"
	for volume, want := range map[string]int64{
		`{}`:                            2 << 30,
		`{x-warren: {backup: files}}`:   2 << 30,
		`{x-warren: {mirrored: true}}`:  2 << 30,
		`{x-warren: {size: 5G}}`:        5 << 30,
		`{x-warren: {mirrored: false}}`: 0,
		`{driver_opts: {type: nfs, o: addr=files, device: ":/data"}}`: 0,
	} {
		stack := load(t, write(t, map[string]string{"compose.yaml": top + withVolume + volume}))
		got := stack.Spec.GetVolumes()[0]
		if got.GetSizeBytes() != want || got.GetMirrored() != (want > 0) || stack.Spec.GetMirroredBytes() != 2<<30 || len(stack.Notes) > 0 {
			t.Errorf("%s: got %v with the warnings %v, want %d bytes", volume, got, stack.Notes, want)
		}
	}
	// Version 0.4.0 has deployed these files.
	for settings, want := range map[string]string{
		`{mirrored: true}`: "need a size", `{mirrored: true, size: 1K}`: "choose a size", `{mirrored: [a], size: 1G}`: "true or false",
		`{mirror: true}`: "not mirrored", `{size: 1G}`: "not mirrored",
	} {
		stack := load(t, write(t, map[string]string{"compose.yaml": "x-warren: " + settings + "\n" + withVolume + "{}"}))
		if notes := fmt.Sprintf("%#v", stack.Notes); !strings.Contains(notes, want) || stack.Spec.GetMirroredBytes() != 0 {
			t.Errorf("%s: got the warnings %s, want %q", settings, notes, want)
		}
	}
}
