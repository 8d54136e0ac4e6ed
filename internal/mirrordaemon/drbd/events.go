package drbd

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/mdlayher/genetlink"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// AnyVolume replaces the id of a volume if events were lost, or if an event names no volume.
const AnyVolume = ""

// Subscribe calls `changed` after each event of DRBD, until the returned Closer is closed. Events
// cover each change of a state, and the progress of a resync. The state in an event is ignored,
// because it may be older than the last command.
func Subscribe(changed func(volume string)) (io.Closer, error) {
	conn, err := genetlink.Dial(nil)
	if err != nil {
		return nil, err
	}
	if err := join(conn); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	go func() {
		for {
			events, _, err := conn.Receive()
			if errors.Is(err, unix.ENOBUFS) { // events were lost
				changed(AnyVolume)
			} else if err != nil {
				return
			}
			for _, event := range events {
				changed(volumeOf(event.Data))
			}
		}
	}()
	return conn, nil
}

// volumeOf returns the id of the volume that an event concerns, or AnyVolume.
func volumeOf(event []byte) string {
	// See drbd_genlmsghdr, DRBD_NLA_CFG_CONTEXT and ctx_resource_name in the kernel's drbd_genl*.h.
	const headerBytes, context, resourceName = 8, 2, 2
	name := attribute(attribute(event[min(headerBytes, len(event)):], context), resourceName)
	if id, ours := strings.CutPrefix(unix.ByteSliceToString(name), namePrefix); ours {
		return id
	}
	return AnyVolume
}

// attribute returns the value of a netlink attribute, or nil.
func attribute(all []byte, kind uint16) []byte {
	decoder, err := netlink.NewAttributeDecoder(all)
	for err == nil && decoder.Next() {
		if decoder.Type() == kind {
			return decoder.Bytes()
		}
	}
	return nil
}

func join(conn *genetlink.Conn) error {
	family, err := conn.GetFamily("drbd")
	if err != nil {
		return err
	}
	i := slices.IndexFunc(family.Groups, func(g genetlink.MulticastGroup) bool { return g.Name == "events" })
	if i < 0 {
		return errors.New("the module has no netlink group for events")
	}
	return conn.JoinGroup(family.Groups[i].ID)
}
