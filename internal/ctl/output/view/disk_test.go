package view

import (
	"fmt"
	"slices"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDiskPartsOfTwoFileSystems(t *testing.T) {
	n := &warrenv1.GetDiskUsageResponse{NodeId: "id", Hostname: "n1", Disk: &warrenv1.NodeDisk{
		ImageBytes: 400, ContainerBytes: 30,
		FileSystems: []*warrenv1.NodeFileSystem{
			{MountPoint: "/", Images: true, TotalBytes: 1000, FreeBytes: 500, ReservedBytes: 50},
			{MountPoint: "/w", TotalBytes: 400, Folders: []string{"/w/agent/volumes/named"}},
		},
		Folders: []*warrenv1.FolderUsage{
			{Path: "/w/agent/volumes/tasks", MountPoint: "/w", Bytes: 10}, {Path: "/w/manager", MountPoint: "/w", Bytes: 33},
		},
	}}
	volumes := []*warrenv1.VolumeEntry{{Copies: []*warrenv1.VolumeCopyEntry{
		{Copy: &warrenv1.VolumeCopy{NodeId: "id", Superseded: true}, SizeBytes: new(int64(7))},
	}}}
	var got []string
	for _, fs := range n.GetDisk().GetFileSystems() {
		for _, p := range diskParts(n, fs, volumes) {
			got = append(got, fmt.Sprint(fs.GetMountPoint(), " ", p.content, " ", p.bytes))
		}
	}
	want := []string{
		"/ free 500", "/ reserved for root 50", "/ images 400", "/ containers 20", "/ not Warren's 30",
		"/w free 0", "/w /w/agent/volumes/tasks 10", "/w /w/manager 33", "/w named volumes 7", "/w not Warren's 350",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
