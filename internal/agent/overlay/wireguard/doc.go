// Package wireguard manages the node's WireGuard device. It uses the kernel's WireGuard, or
// wireguard-go if the kernel has none. wireguard-go runs in a separate process, so that traffic
// continues while the agent is restarted.
//
// Start reading at Open and Device. config.go defines the configuration. changes.go computes the
// smallest change of the device that results in this configuration, so that unchanged peers keep
// their sessions. handshake.go starts a session with each new peer before there is traffic.
// sessions.go restarts handshakes after a network outage, and waits for the first session.
// kernel.go and userspace.go are the two implementations. userspace.go connects to the process of
// wireguard-go; serve.go is the code of this process, which "warren-agent wireguard" runs.
//
// The package manages the link, its MTU, its state and the peers. Other packages manage addresses
// and routes, and decide what to do when the device is lost. Userspace devices never get a socket
// in /var/run/wireguard: tools look up devices there by name, without regard to network namespaces,
// and would configure the wrong device.
package wireguard
