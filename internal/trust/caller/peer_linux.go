package caller

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// peerOf returns the user and the group of the program at the other end of a unix socket.
func peerOf(c *net.UnixConn) (uid, gid uint32, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	var peer *unix.Ucred
	var failed error
	err = raw.Control(func(fd uintptr) { peer, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, failed); err != nil {
		return 0, 0, err
	}
	return peer.Uid, peer.Gid, nil
}
