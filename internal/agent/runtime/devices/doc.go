// Package devices gives containers the devices of this machine that its CDI files describe, such as
// graphics processors. CDI is the Container Device Interface
// (https://github.com/cncf-tags/container-device-interface). Tools of the hardware's vendors write
// the files, such as `nvidia-ctk cdi generate`.
//
// Start reading at Devices. Count returns how many devices the machine has, and Watch reports when
// this may have changed. Choose selects devices for a task, and Inject changes the spec of the task's
// container. The package reads the files again for each call. It does not remember which task has
// which device: the caller does.
package devices
