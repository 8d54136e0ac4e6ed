//go:build !linux

package filecopy

import "os"

func isKernelFS(*os.File) bool { return false }

func isMountPoint(*os.Root, string) (bool, error) { return false, nil }
