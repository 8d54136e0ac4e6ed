package workload

// Engine describes the container runtime and its disk.
type Engine struct {
	ContainerdVersion string
	// RuncVersion is empty if it is unknown.
	RuncVersion string
	// DiskBytes and DiskFreeBytes describe the file system with images and containers. They are 0
	// if containerd does not report its location.
	DiskBytes, DiskFreeBytes uint64
	// Folders are the folders in which containerd stores images and containers.
	Folders []string
}
