package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"

	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	rules "github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// everyAccess allows a program to read and write a device, and to create its device file.
const everyAccess = "rwm"

// findDevices returns the devices of the node that a container receives: those that its template
// names, at the paths in the template. A privileged container also receives all devices of the node
// at their usual paths.
func findDevices(container *warrenv1.ContainerSpec) (devices []ocispec.Device, err error) {
	if container.GetPrivileged() {
		all, err := oci.HostDevices()
		if err != nil {
			return nil, fmt.Errorf("list the devices of this node: %w", err)
		}
		for _, d := range all {
			devices = append(devices, ocispec.Device{LinuxDevice: d, Access: everyAccess})
		}
	}
	for _, d := range container.GetDevices() {
		target := rules.DeviceTarget(d)
		if container.GetPrivileged() && target == filepath.Clean(d.GetSource()) {
			continue
		}
		access := d.GetPermissions()
		if access == "" {
			access = everyAccess
		}
		found, err := devicesAt(d.GetSource(), target, access)
		if err != nil {
			return nil, fmt.Errorf("use device %s: %w", d.GetSource(), err)
		}
		devices = append(devices, found...)
	}
	return devices, nil
}

// devicesAt returns the device at a path of the node, or all devices in the folder at this path. If
// the path is a symbolic link, the device is the one to which the link leads, as in Docker
// (DevicesFromPath in moby's package oci): udev creates links such as /dev/serial/by-id/….
func devicesAt(source, target, access string) (devices []ocispec.Device, err error) {
	source, err = filepath.EvalSymlinks(source)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("the device does not exist on this node: connect it, or let the service run only on nodes that have it (--constraint)")
	}
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(source)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		d, ok := deviceAt(source, target, access)
		if !ok {
			return nil, errors.New("this path is not a device: to provide a file or folder of the node, use --mount")
		}
		return []ocispec.Device{d}, nil
	}
	err = filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d, ok := deviceAt(path, target+strings.TrimPrefix(path, source), access); ok {
			devices = append(devices, d)
		}
		return nil
	})
	if err == nil && len(devices) == 0 {
		err = errors.New("there is no device in this folder of the node")
	}
	return devices, err
}

// deviceAt returns the device at a path of the node. It reports false if the file is not a block or
// character device.
func deviceAt(source, target, access string) (ocispec.Device, bool) {
	d, err := oci.DeviceFromPath(source)
	if err != nil || d.Type != "b" && d.Type != "c" {
		return ocispec.Device{}, false
	}
	d.Path = target
	return ocispec.Device{LinuxDevice: *d, Access: access}, true
}
