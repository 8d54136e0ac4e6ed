package session

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fakeIngress returns fixed values, and passes what it receives to the test.
type fakeIngress struct{ received chan *warrenv1.SharedFiles }

func (i *fakeIngress) Receive(m *warrenv1.SharedFiles)   { i.received <- m }
func (i *fakeIngress) Configure(warrenv1.SecretsOnNodes) {}

func (i *fakeIngress) Certificates() ([]*warrenv1.CertificateState, error) {
	return []*warrenv1.CertificateState{{Host: "a.test"}}, nil
}

func (i *fakeIngress) Renew(_ context.Context, host string, revoke bool) (*warrenv1.CertificateState, error) {
	if !revoke {
		return nil, errors.New("the CA does not answer")
	}
	return &warrenv1.CertificateState{Host: host}, nil
}

func (i *fakeIngress) ReadAccess(_ context.Context, service string, s *warrenv1.LogSelection, emit func([]*warrenv1.LogLine, bool) error) error {
	return emit([]*warrenv1.LogLine{{Line: []byte(service + strconv.Itoa(int(s.GetTail())))}}, true)
}

func (m *fakeManager) PutSharedFile(_ context.Context, req *warrenv1.PutSharedFileRequest) (*warrenv1.PutSharedFileResponse, error) {
	if req.GetName() != "mine" {
		return nil, connect.NewError(connect.CodeFailedPrecondition, "another node manages the certificates")
	}
	return &warrenv1.PutSharedFileResponse{}, nil
}

func TestManagerAndIngressExchangeSharedFiles(t *testing.T) {
	a := newFakeAgent(t)
	put := func(name string) connect.Code {
		err := a.shared.Put(t.Context(), &warrenv1.PutSharedFileRequest{Name: name})
		if err == nil {
			return 0
		}
		return connect.CodeOf(err)
	}
	if code := put("mine"); code != connect.CodeUnavailable {
		t.Errorf("without a session: got %v", code)
	}
	m := a.manager(t, &fakeManager{interval: time.Hour})
	leave := attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_SharedFiles{SharedFiles: &warrenv1.SharedFiles{Removed: []string{"x"}}}}); err != nil {
		t.Fatal(err)
	}
	if got := next(t, a.ingress.received, "files"); got.GetRemoved()[0] != "x" {
		t.Errorf("got %v", got)
	}
	if mine, other := put("mine"), put("other"); mine != 0 || other != connect.CodeFailedPrecondition {
		t.Errorf("got the codes %v and %v", mine, other)
	}
	leave()
	if code := put("mine"); code != connect.CodeUnavailable {
		t.Errorf("after the session: got %v", code)
	}
}

func TestManagerReceivesCertificatesAndAccessLogs(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	tail := uint32(7)
	renew := func(revoke bool) *warrenv1.OpenStream {
		return &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_RenewCertificate{RenewCertificate: &warrenv1.RenewCertificatePurpose{Host: "b.test", Revoke: revoke}}}
	}
	for i, c := range []struct {
		open *warrenv1.OpenStream
		want string
	}{
		{&warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Certificates{}}, "a.test"},
		{renew(true), "b.test"},
		{renew(false), "the CA does not answer"},
		{&warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Logs{Logs: &warrenv1.LogsPurpose{AccessServiceId: "shop", Selection: &warrenv1.LogSelection{Tail: &tail}}}}, "shop7"},
	} {
		c.open.StreamId = strconv.Itoa(i)
		if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_OpenStream{OpenStream: c.open}}); err != nil {
			t.Fatal(err)
		}
		r := next(t, m.relays, "relay")
		next(t, r.heard, "first message")
		answer := next(t, r.heard, "answer")
		got := []byte(answer.GetError())
		for _, state := range answer.GetCertificates().GetCertificates() {
			got = append(got, state.GetHost()...)
		}
		for _, line := range answer.GetLogs().GetLines() {
			got = append(got, line.GetLine()...)
		}
		if string(got) != c.want {
			t.Errorf("stream %d: got %q, want %q", i, got, c.want)
		}
		untilClosed(t, r.heard, "the relay")
	}
}
