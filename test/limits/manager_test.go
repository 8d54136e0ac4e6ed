package limits_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"
	"github.com/google/go-containerregistry/pkg/authn"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/registry/registryclient"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	"github.com/cuemby/warren/test/simcluster"
)

const (
	admin  = warrenv1.Role_ROLE_ADMIN
	viewer = warrenv1.Role_ROLE_VIEWER

	deploy    = warrenv1connect.StackServiceDeployStackProcedure
	binaryRPC = "application/proto"
	jsonRPC   = "application/json"
	// almost4MiB is a little less than the largest request.
	almost4MiB = 4<<20 - 1<<10
)

// as starts a manager, and returns the client of a user with this role.
func as(t *testing.T, role warrenv1.Role) *http.Client {
	c := simcluster.Start(t)
	return c.HTTPS(t, must(c.NewUser(t.Context(), "jo", role)))
}

// request returns the status and the start of the answer as an error. `header` contains names and values.
func request(c *http.Client, method, path, contentType string, body io.Reader, header ...string) error {
	r := must(http.NewRequest(method, "https://manager.test"+path, body))
	r.Header.Set("Content-Type", contentType)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	res, err := c.Do(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(res.Body, 4<<10))
	return fmt.Errorf("%d %s", res.StatusCode, answer)
}

// emptyMessages encodes a message in which the list at a path, such as spec.services, has `count`
// empty messages.
func emptyMessages(m proto.Message, path string, count int) []byte {
	var encode func(protoreflect.MessageDescriptor, string) []byte
	encode = func(kind protoreflect.MessageDescriptor, path string) []byte {
		name, rest, nested := strings.Cut(path, ".")
		field := kind.Fields().ByName(protoreflect.Name(name))
		tag := protowire.AppendTag(nil, field.Number(), protowire.BytesType)
		if nested {
			return protowire.AppendBytes(tag, encode(field.Message(), rest))
		}
		return bytes.Repeat(append(tag, 0), count)
	}
	return encode(m.ProtoReflect().Descriptor(), path)
}

func emptyServices(count int) []byte {
	return emptyMessages(&warrenv1.DeployStackRequest{}, "spec.services", count)
}

func createService(edit func(*warrenv1.TaskSpec)) func(*testing.T) error {
	return func(t *testing.T) error {
		r := simcluster.NewService("web", "app", 1)
		edit(r.GetSpec().GetTask())
		_, err := simcluster.Start(t).Client.Services.CreateService(t.Context(), r)
		return err
	}
}

func logOption(name, value string) func(*testing.T) error {
	return createService(func(task *warrenv1.TaskSpec) {
		task.Log = &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_JOURNALD, Options: map[string]string{name: value}}
	})
}

func dockerService(containerSpec string) func(*testing.T) error {
	return func(t *testing.T) error {
		body := `{"Name": "web", "TaskTemplate": {"ContainerSpec": ` + containerSpec + `}}`
		return request(as(t, admin), http.MethodPost, "/v1.45/services/create", jsonRPC, strings.NewReader(body))
	}
}

// configure starts a simulated cluster, and changes its settings with `edit`.
func configure(t *testing.T, edit func(*warrenv1.ClusterSpec)) *simcluster.Cluster {
	c := simcluster.Start(t)
	spec := must(c.Client.Cluster.GetCluster(t.Context(), &warrenv1.GetClusterRequest{})).GetCluster().GetSpec()
	edit(spec)
	must(c.Client.Cluster.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec}))
	return c
}

// sendOnWebSockets sends a message of 16 MB on each of 8 WebSockets, and returns why they were closed.
func sendOnWebSockets(t *testing.T, c *http.Client) error {
	message := make([]byte, 16_000_000)
	var all errgroup.Group
	for range 8 {
		all.Go(func() error {
			url := "wss://manager.test/api" + warrenv1connect.OverviewServiceWatchOverviewProcedure
			socket, _, err := websocket.Dial(t.Context(), url, &websocket.DialOptions{HTTPClient: c}) //nolint:bodyclose // Dial does it
			if err != nil {
				return err
			}
			defer socket.CloseNow()
			go socket.Write(t.Context(), websocket.MessageBinary, message)
			_, _, err = socket.Read(t.Context())
			if websocket.CloseStatus(err) < 0 && err != nil {
				return nil // the connection was reset before the reason arrived
			}
			return errors.Join(err, errors.New("closed"))
		})
	}
	return all.Wait()
}

func TestRequestsToManager(t *testing.T) {
	longPattern := strings.Repeat(`\pL{1000}`, 100)
	refuseAll(t, []input{
		{"large message", "larger than configured max 4194304", func(t *testing.T) error {
			body := zipped(func(w io.Writer) { w.Write(make([]byte, 5<<20)) })
			return request(as(t, admin), http.MethodPost, deploy, binaryRPC, body, "Content-Encoding", "gzip")
		}},
		{"many values", tooMany, func(t *testing.T) error {
			return request(as(t, admin), http.MethodPost, deploy, binaryRPC, bytes.NewReader(emptyServices(almost4MiB/2)))
		}},
		{"many values in JSON", tooMany, func(t *testing.T) error {
			body := `{"spec": {"services": ` + emptyObjects(almost4MiB) + `}}`
			return request(as(t, admin), http.MethodPost, deploy, jsonRPC, strings.NewReader(body))
		}},
		{"many values in a dry run", tooMany, func(t *testing.T) error {
			body := must(proto.Marshal(&warrenv1.DryRunRequest{Procedure: deploy, Request: emptyServices(almost4MiB / 2)}))
			return request(as(t, admin), http.MethodPost, warrenv1connect.ExplainServiceDryRunProcedure, binaryRPC, bytes.NewReader(body))
		}},
		{"many mistakes", "invalid_argument", func(t *testing.T) error {
			return request(as(t, admin), http.MethodPost, deploy, binaryRPC, bytes.NewReader(emptyServices(249_000)))
		}},
		{"many values from a node", tooMany, func(t *testing.T) error {
			c := simcluster.Start(t, "m1")
			report := emptyMessages(&warrenv1.AttendRequest{}, "report.tasks", almost4MiB/2)
			body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(report))), report...)
			return request(c.HTTPS(t, c.Node("m1").Credentials()), http.MethodPost,
				warrenv1connect.SessionServiceAttendProcedure, "application/connect+proto", bytes.NewReader(body))
		}},
		{"many calls without the right", "403", func(t *testing.T) error {
			c, body := as(t, viewer), emptyServices(249_000)
			var all errgroup.Group
			for range 64 {
				all.Go(func() error { return request(c, http.MethodPost, deploy, binaryRPC, bytes.NewReader(body)) })
			}
			return all.Wait()
		}},
		{"compression without a certificate", "cannot compress", func(t *testing.T) error {
			body := zipped(func(w io.Writer) { w.Write(make([]byte, almost4MiB)) })
			return request(simcluster.Start(t).HTTPS(t, nil), http.MethodPost,
				warrenv1connect.MembershipServiceJoinProcedure, binaryRPC, body, "Content-Encoding", "gzip")
		}},
		{"WebSockets without a sign-in", "read limited at 16385 bytes", func(t *testing.T) error {
			c := configure(t, func(s *warrenv1.ClusterSpec) {
				s.Dashboard = &warrenv1.DashboardSettings{Host: "manager.test", Issuer: "http://127.0.0.1:1", ClientId: "warren"}
			})
			return sendOnWebSockets(t, c.HTTPS(t, nil))
		}},
		{"WebSockets of a viewer", "read limited at 4194305 bytes", func(t *testing.T) error { return sendOnWebSockets(t, as(t, viewer)) }},

		{"template in a log option", "the limit is 1 MiB",
			logOption("tag", `{{$a := "0123456789"}}`+strings.Repeat("{{$a = print $a $a $a $a $a $a $a $a}}", 9))},
		{"pattern in a log option", "the limit is 20,000 characters", logOption("env-regex", longPattern)},
		{"long pattern in a log option", "the limit is 4 KiB", logOption("labels-regex", strings.Repeat(`\pL`, 5000))},
		{"pattern of a health check", "the limit is 20,000 characters", createService(func(task *warrenv1.TaskSpec) {
			task.Health = &warrenv1.HealthCheck{Probe: &warrenv1.HealthCheck_Http{Http: &warrenv1.HttpProbe{Port: 80, Body: longPattern}}}
		})},
		{"nested template", "the limit is 10000 times", func(t *testing.T) error {
			_, err := simcluster.Start(t).Client.Secrets.CreateSecret(t.Context(), &warrenv1.CreateSecretRequest{
				Spec:  &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_CONFIG, Name: "conf", Template: true},
				Value: []byte(strings.Repeat("{{if 1}}", 125_000)),
			})
			return err
		}},

		{"large body of Docker's API", "the limit is 2 MiB", dockerService(`{"Image": "` + strings.Repeat("x", 3<<20) + `"}`)},
		{"many values in Docker's API", tooMany, dockerService(`{"Mounts": ` + emptyObjects(2_000_000) + `}`)},
		{"line of hosts in Docker's API", "the limit is 256 names",
			dockerService(`{"Hosts": ["` + strings.Repeat("1", 1_000_000) + strings.Repeat(" a", 500_000) + `"]}`)},

		{"large manifest", "larger than 4 MB", func(t *testing.T) error {
			return request(as(t, admin), http.MethodPut, "/v2/app/manifests/1", jsonRPC, bytes.NewReader(make([]byte, 5<<20)))
		}},
		{"large manifest without the right", "403", func(t *testing.T) error {
			return request(as(t, viewer), http.MethodPut, "/v2/app/manifests/1", jsonRPC, bytes.NewReader(make([]byte, 5<<20)))
		}},
	})
}

// registry starts a registry that passes all requests about images to the handler, and returns the name
// of an image there.
func registry(t *testing.T, handler http.HandlerFunc) string {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v2/" {
			w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
			handler(w, r)
		}
	}) + "/app:1"
}

func TestAnswersToManager(t *testing.T) {
	open := func(t *testing.T, handler http.HandlerFunc) *registryclient.Repository {
		noLogin := func(context.Context, string) (authn.Authenticator, error) { return authn.Anonymous, nil }
		repository := must(registryclient.Open(registry(t, handler), noLogin))
		t.Cleanup(repository.Close)
		return repository
	}
	describe := func(handler http.HandlerFunc) func(*testing.T) error {
		return func(t *testing.T) error {
			_, err := open(t, handler).Describe(t.Context(), "sha256:"+strings.Repeat("0", 64))
			return err
		}
	}
	refuseAll(t, []input{
		{"endless manifest", "the limit is 8 MiB", describe(func(w http.ResponseWriter, _ *http.Request) { writeEndlessly(w, `"`) })},
		{"many values in a manifest", tooMany, describe(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, `{"manifests": `+emptyObjects(8_000_000)+`}`)
		})},
		{"endless pages of tags", "the limit is 32 MiB", func(t *testing.T) error {
			_, err := open(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Link", "<"+r.URL.Path+`>; rel="next"`)
				io.WriteString(w, `{"tags": ["1"`+strings.Repeat(`,"1"`, 100_000)+`]}`)
			}).Tags(t.Context())
			return err
		}},
		{"endless answer of an identity provider", "502", func(t *testing.T) error { // only the audit log names the limit
			issuer := "http://" + serve(t, func(w http.ResponseWriter, _ *http.Request) { writeEndlessly(w, `"`) })
			c := configure(t, func(s *warrenv1.ClusterSpec) {
				s.Dashboard = &warrenv1.DashboardSettings{Host: "manager.test", Issuer: issuer, ClientId: "warren"}
			})
			return request(c.HTTPS(t, nil), http.MethodGet, "/", "", nil)
		}},
		{"endless answer of a webhook", "500", func(t *testing.T) error { // its start is the reason
			url := "http://" + serve(t, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusInternalServerError)
				writeEndlessly(w, "")
			})
			alerts := simcluster.Start(t).Client.Alerts
			must(alerts.CreateAlertReceiver(t.Context(), &warrenv1.CreateAlertReceiverRequest{
				Receiver: &warrenv1.AlertReceiver{Name: "hook", Kind: warrenv1.AlertKind_ALERT_KIND_WEBHOOK}, Value: []byte(url),
			}))
			_, err := alerts.TestAlert(t.Context(), &warrenv1.TestAlertRequest{Name: "hook"})
			return err
		}},
		{"endless answer of an SMTP server", "the limit is 1 MiB", func(t *testing.T) error {
			l := must(net.Listen("tcp", "127.0.0.1:0"))
			defer l.Close()
			go func() {
				if conn, err := l.Accept(); err == nil {
					defer conn.Close()
					writeEndlessly(conn, "220-")
				}
			}()
			email := &warrenv1.AlertEmail{To: "a@example.com", From: "b@example.com", Server: l.Addr().String()}
			c := configure(t, func(s *warrenv1.ClusterSpec) {
				s.Alerts = []*warrenv1.AlertReceiver{{Name: "mail", Kind: warrenv1.AlertKind_ALERT_KIND_EMAIL, Email: email}}
			})
			_, err := c.Client.Alerts.TestAlert(t.Context(), &warrenv1.TestAlertRequest{Name: "mail"})
			return err
		}},
	})
}
