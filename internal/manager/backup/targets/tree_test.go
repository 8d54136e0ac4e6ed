package targets

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/targets/s3test"
	"github.com/cuemby/warren/internal/times"
)

func TestTreeInFolderAndBucket(t *testing.T) {
	endpoint, _ := s3test.Start(t)
	for _, s := range []storage{folder{path: t.TempDir()}, connect3(t, endpoint, "backups", s3Region, s3Password)} {
		tree, ctx := newTree(s), t.Context()
		if err := errors.Join(tree.Create(ctx, "a/b/c", []byte("first")), tree.Create(ctx, "a/b/c", []byte("second"))); err != nil {
			t.Fatal(err)
		}
		if err := tree.Put(ctx, "a/half", io.MultiReader(strings.NewReader("text"), readError{io.ErrUnexpectedEOF}), 4); err == nil {
			t.Errorf("%T has ignored the error of the source", s)
		}
		for deep, want := range map[bool]File{false: {Name: "b/"}, true: {Name: "b/c", Size: 5}} {
			if got, err := tree.List(ctx, "a", deep); err != nil || !slices.Equal(got, []File{want}) {
				t.Errorf("%T lists %v, %v", s, got, err)
			}
		}
		for want, at := range map[string][2]int64{"first": {}, "f": {0, 1}, "irs": {1, 3}, "rst": {2, 0}, "st": {3, 9}} {
			part, err := tree.Open(ctx, "a/b/c", at[0], at[1])
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(part); err != nil || string(got) != want || part.Size != int64(len(want)) {
				t.Errorf("%T, %v: got %q of %d bytes, %v", s, at, got, part.Size, err)
			}
		}
		if _, err := tree.ReadFile(ctx, "a/half", 9); !errors.Is(err, ErrMissing) {
			t.Errorf("%T: got %v", s, err)
		}
	}
}

func TestUnmountedFolderIsNotEmpty(t *testing.T) {
	tree := newTree(folder{path: t.TempDir() + "/backups"})
	if _, err := tree.List(t.Context(), "a", false); !IsFinal(err) || !IsFinal(tree.WriteFile(t.Context(), "a/b", nil)) {
		t.Errorf("got %v", err)
	}
}

func TestSlowBucketWorksAndStalledBucketFails(t *testing.T) {
	for pause, want := range map[time.Duration]error{stallTime / 2: nil, 2 * stallTime: errStalled} {
		synctest.Test(t, func(t *testing.T) {
			b := connect3(t, "http://s3.test", "backups", s3Region, s3Password)
			b.transport.Proxy = nil
			b.transport.DialContext = func(context.Context, string, string) (net.Conn, error) { // uses no network
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					r, err := http.ReadRequest(bufio.NewReader(server))
					for err == nil && times.Wait(t.Context(), pause) {
						_, err = io.CopyN(io.Discard, r.Body, 100<<10)
					}
					io.WriteString(server, "HTTP/1.0 200 OK\r\n\r\n")
				}()
				return client, nil
			}
			began := time.Now()
			if err := newTree(b).WriteFile(t.Context(), "pack", make([]byte, 1<<20)); !errors.Is(err, want) || time.Since(began) < stallTime {
				t.Errorf("got %v after %v", err, time.Since(began))
			}
		})
	}
}
