package client

import (
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The calls that return files use HTTP/1.1, which is faster for them.
func TestClientProtocolOverSocket(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "manager.sock")
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	used := make(chan string, 1)
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		used <- r.Proto
		http.NotFound(w, r)
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(listener) // ends with Close
	}()
	defer func() {
		_ = server.Close()
		<-served
	}()
	to, err := New(Options{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	download := func(stream io.Closer, err error) error {
		if err != nil {
			return err
		}
		return stream.Close()
	}
	for _, c := range []struct {
		want string
		call func() error
	}{
		{"HTTP/2.0", func() error {
			_, err := to.Tasks.GetTask(t.Context(), &warrenv1.GetTaskRequest{Ref: "web.1"})
			return err
		}},
		{"HTTP/1.1", func() error {
			return download(to.Exec.CopyFromTask(t.Context(), &warrenv1.CopyFromTaskRequest{Task: "web.1", Path: "/etc"}))
		}},
		{"HTTP/1.1", func() error {
			return download(to.Volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data"}))
		}},
	} {
		failed := c.call()
		select {
		case got := <-used:
			if got != c.want {
				t.Errorf("the call used %s, want %s", got, c.want)
			}
		default:
			t.Errorf("the manager received no call: %v", failed)
		}
	}
}

func TestClientNeedsCertificateForRemoteManagers(t *testing.T) {
	for _, c := range []struct {
		options Options
		want    error
		valid   bool
	}{
		{options: Options{Socket: "/run/m.sock"}, valid: true},
		{options: Options{Addrs: []string{"10.0.0.1:7420"}}, want: ErrNoCredentials},
		{options: Options{Addrs: []string{"127.0.0.1:7420"}}, want: ErrNoCredentials},
		{options: Options{Addrs: []string{"10.0.0.1:7420", "[::1]:7420"}, Credentials: &pki.Credentials{}}, valid: true},
		{options: Options{Addrs: []string{"10.0.0.1"}, Credentials: &pki.Credentials{}}},
		{options: Options{Addrs: []string{"10.0.0.1:"}, Credentials: &pki.Credentials{}}},
		{options: Options{Addrs: []string{""}, Credentials: &pki.Credentials{}}},
	} {
		if _, err := New(c.options); (err == nil) != c.valid || c.want != nil && !errors.Is(err, c.want) {
			t.Errorf("%+v: error is %v", c.options, err)
		}
	}
}
