package traffic

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Traffic holds a link's counters since its creation: received and sent bytes, and dropped packets.
type Traffic struct{ Received, Sent, ReceivedDropped, SentDropped uint64 }

func (t *Traffic) add(more Traffic) {
	t.Received += more.Received
	t.Sent += more.Sent
	t.ReceivedDropped += more.ReceivedDropped
	t.SentDropped += more.SentDropped
}

// Here returns the traffic of every link of this machine, by name.
func Here() (map[string]Traffic, error) { return readLinks(ownLinks) }

// OfProgram returns the total traffic of a program's network namespace, without loopback.
func OfProgram(pid uint32) (Traffic, error) {
	links, err := readLinks(linksOf(pid))
	if err != nil {
		return Traffic{}, err
	}
	return totalWithoutLoopback(links), nil
}

// ownLinks is the file with the links of this machine's network namespace. The agent's threads
// enter other namespaces for short times. /proc/self/net belongs to the main thread, which may be
// in another namespace at this moment. So ownLinks is the file of the current thread.
const ownLinks = "/proc/thread-self/net/dev"

// linksOf returns the file with the links of a program's network namespace.
func linksOf(pid uint32) string { return "/proc/" + strconv.FormatUint(uint64(pid), 10) + "/net/dev" }

// readLinks reads a file in the format of /proc/net/dev.
func readLinks(path string) (map[string]Traffic, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return parseLinks(string(text))
}

// parseLinks parses lines with a link's name, a colon and 16 numbers. The first eight count
// received data: bytes, packets, errors, dropped packets and others; the rest count sent data in
// the same order.
func parseLinks(text string) (map[string]Traffic, error) {
	links := map[string]Traffic{}
	for line := range strings.Lines(text) {
		name, rest, is := strings.Cut(line, ":")
		if !is {
			continue // a header line
		}
		fields := strings.Fields(rest)
		if len(fields) < 16 {
			return nil, fmt.Errorf("read the traffic counters of the network links: %q has fewer than 16 numbers", line)
		}
		var t Traffic
		for i, to := range map[int]*uint64{0: &t.Received, 3: &t.ReceivedDropped, 8: &t.Sent, 11: &t.SentDropped} {
			n, err := strconv.ParseUint(fields[i], 10, 64)
			if err != nil {
				return nil, fmt.Errorf("read the traffic counters of the network links: %w", err)
			}
			*to = n
		}
		links[strings.TrimSpace(name)] = t
	}
	return links, nil
}

// totalWithoutLoopback adds up the traffic of all links except loopback.
func totalWithoutLoopback(links map[string]Traffic) (sum Traffic) {
	for name, t := range links {
		if name != "lo" {
			sum.add(t)
		}
	}
	return sum
}
