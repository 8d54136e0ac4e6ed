package drbd

import (
	"bytes"
	"testing"

	"github.com/mdlayher/netlink"
)

// eventOf returns an event of a resource's first device.
func eventOf(t testing.TB, resource string) []byte {
	encoder := netlink.NewAttributeEncoder()
	encoder.Nested(2, func(context *netlink.AttributeEncoder) error {
		context.Uint32(1, 0)
		context.String(2, resource)
		return nil
	})
	attributes, err := encoder.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return append(make([]byte, 8), attributes...)
}

func TestVolumeOfEvent(t *testing.T) {
	event := eventOf(t, "warren-abcd")
	if got := volumeOf(event); got != "abcd" {
		t.Errorf("got %q", got)
	}
	for length := range event {
		if got := volumeOf(event[:length]); got != AnyVolume {
			t.Errorf("the first %d bytes: got %q", length, got)
		}
	}
	if got := volumeOf(eventOf(t, "r0")); got != AnyVolume {
		t.Errorf("a resource that is not Warren's: got %q", got)
	}
}

func FuzzVolumeOfEvent(f *testing.F) {
	f.Add(eventOf(f, "warren-abcd"))
	f.Fuzz(func(t *testing.T, event []byte) {
		if id := volumeOf(event); id != AnyVolume && !bytes.Contains(event, []byte(namePrefix+id)) {
			t.Errorf("got %q", id)
		}
	})
}
