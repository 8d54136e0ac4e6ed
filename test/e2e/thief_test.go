//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

// thiefAtMost limits how long the managers may take to send everything.
const thiefAtMost = 30 * time.Second

// runThief does with the identity.pem of a machine what a thief of this file would do, and prints
// what the managers send.
func runThief(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) == 0 {
		ts.Fatalf("%v", errUsage)
	}
	s := storyOf(ts)
	m, err := s.machine(args[0])
	ts.Check(err)
	got, err := steal(s.ctx, m, s.lab.Machines()[0], args[1:])
	fmt.Fprint(ts.Stdout(), got)
	switch {
	case err != nil && !neg:
		ts.Fatalf("%s: %v", m.Name(), err)
	case err == nil && neg:
		ts.Fatalf("the managers accept the identity of %s", m.Name())
	case err != nil:
		fmt.Fprintln(ts.Stderr(), err)
	}
}

// steal connects to a manager as the agent of m. It says that warren-ingress runs, asks for the
// logins of the registries, and tries to replace the key of the internal CA. It returns a line for
// each secret, file and login that it has received.
func steal(ctx context.Context, m, manager *machine.Machine, registries []string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, thiefAtMost)
	defer cancel()
	identity, err := pki.LoadFile(m.HostPath("/var/lib/warren/agent/identity.pem"))
	if err != nil {
		return "", err
	}
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	transport := &http.Transport{Protocols: protocols, TLSClientConfig: pki.NewHolder(identity).ClientConfig(), DialContext: m.Dial}
	defer transport.CloseIdleConnections()
	client := warrenv1connect.NewSessionServiceClient(rpc.NewClient(&http.Client{Transport: transport}, "https://"+cluster.Addr(manager)))

	var got strings.Builder
	for _, name := range registries {
		if login, err := client.GetRegistryLogin(ctx, &warrenv1.GetRegistryLoginRequest{Registry: name}); err == nil {
			fmt.Fprintf(&got, "login %s %s\n", name, login.GetUsername())
		}
	}
	stream, err := client.Attend(ctx)
	if err != nil {
		return got.String(), err
	}
	defer stream.Close()
	defer cancel() // Close would wait for the end of the stream
	err = stream.Send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Hello{Hello: &warrenv1.Hello{
		NodeId: identity.Identity().Name, Instance: "thief", Facts: &warrenv1.NodeFacts{Hostname: m.Name(), Os: "linux", Arch: "amd64", IngressVersion: "1"},
	}}})
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Receive returns the manager's error
		return got.String(), err
	}
	for {
		message, err := stream.Receive()
		if err != nil {
			return got.String(), err
		}
		for _, v := range message.GetSecrets().GetValues() {
			fmt.Fprintf(&got, "secret %s\n", v.GetId())
		}
		for _, f := range message.GetSharedFiles().GetFiles() {
			fmt.Fprintf(&got, "file %s\n", f.GetName())
		}
		if a := message.GetAssignments(); a != nil && !a.GetMore() { // the last message of the first set
			break
		}
	}
	if _, err := client.PutSharedFile(ctx, &warrenv1.PutSharedFileRequest{Name: "internal/ca.key", Content: []byte("mine")}); err == nil {
		got.WriteString("wrote internal/ca.key\n")
	}
	return got.String(), nil
}
