//go:build !linux

package caller

import (
	"errors"
	"net"
)

// peerOf always fails. Only warrenctl runs on other systems than Linux, and it serves no unix socket.
func peerOf(*net.UnixConn) (uid, gid uint32, err error) { return 0, 0, errors.ErrUnsupported }
