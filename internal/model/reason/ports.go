package reason

import (
	"fmt"
	"strconv"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// PortNames returns the names of ports in the form that a ListeningReason contains, such as
// 8080/tcp.
func PortNames(ports []*warrenv1.TaskPort) []string {
	names := make([]string, 0, len(ports))
	for _, p := range ports {
		protocol := "tcp"
		if p.GetProtocol() == warrenv1.Protocol_PROTOCOL_UDP {
			protocol = "udp"
		}
		names = append(names, strconv.FormatUint(uint64(p.GetPort()), 10)+"/"+protocol)
	}
	return names
}

// JoinPorts joins the names of ports to a text. Three or more consecutive ports become a range:
// "80/tcp, 30000-30009/udp".
func JoinPorts(names []string) string {
	var parts []string
	for i := 0; i < len(names); {
		run := 1
		first, protocol, ok := parsePort(names[i])
		for ; ok && i+run < len(names); run++ {
			if next, other, _ := parsePort(names[i+run]); next != first+run || other != protocol {
				break
			}
		}
		if run < 3 {
			run = 1
			parts = append(parts, names[i])
		} else {
			parts = append(parts, fmt.Sprintf("%d-%d/%s", first, first+run-1, protocol))
		}
		i += run
	}
	return strings.Join(parts, ", ")
}

func parsePort(name string) (number int, protocol string, ok bool) {
	text, protocol, _ := strings.Cut(name, "/")
	number, err := strconv.Atoi(text)
	return number, protocol, err == nil
}
