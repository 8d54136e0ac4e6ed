package rights_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/cuemby/warren/internal/trust/access"
	callers "github.com/cuemby/warren/internal/trust/caller"
)

// way is a way into the cluster.
type way string

const (
	api       way = "Warren's API"
	docker    way = "Docker's API"
	registry  way = "the registry protocol"
	dashboard way = "the dashboard"
	webSocket way = "a WebSocket of the dashboard"
)

// methods contains the RPCs by their names.
var methods = sync.OnceValue(func() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	for method := range access.Methods() {
		if all[string(method.Name())] != nil {
			panic("two services have a call " + method.Name())
		}
		all[string(method.Name())] = method
	}
	return all
})

func isStream(m protoreflect.MethodDescriptor) bool {
	return m.IsStreamingClient() || m.IsStreamingServer()
}

// waysOf returns the ways on which a request can arrive.
func waysOf(request string) []way {
	verb, rest, _ := strings.Cut(request, " ")
	switch method := methods()[verb]; {
	case method != nil && isStream(method):
		return []way{api, dashboard, webSocket}
	case method != nil:
		return []way{api, dashboard}
	case strings.HasPrefix(rest, "/v2/"):
		return []way{registry}
	case strings.HasPrefix(rest, "/"):
		return []way{docker}
	case strings.HasPrefix(rest, "dashboard/"):
		return []way{dashboard}
	}
	panic("there is no call " + verb)
}

// answer is the result of a request. The errors of streams are converted to a status of HTTP.
type answer struct {
	status int
	text   string
}

func (a answer) refused() bool {
	return a.status == http.StatusUnauthorized || a.status == http.StatusForbidden
}

// send makes a request. It reads an endless answer only until it contains the text `proof`.
func (w *world) send(c *caller, on way, request, stack, proof string) answer {
	ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
	defer cancel()
	verb, rest, _ := strings.Cut(w.fill(request, stack), " ")
	if method := methods()[verb]; method != nil {
		return w.call(ctx, c, on, method, rest, proof)
	}
	path, body, _ := strings.Cut(strings.TrimPrefix(rest, "dashboard"), " ")
	contentType := "application/json"
	if on == docker {
		path = "/v1.45" + path
	} else if strings.Contains(path, "/manifests/") {
		contentType = "application/vnd.oci.image.manifest.v1+json"
	}
	res := w.do(ctx, c, verb, path, contentType, []byte(body))
	defer res.Body.Close()
	if res.StatusCode < http.StatusBadRequest && proof == "" && res.ContentLength < 0 {
		return answer{res.StatusCode, ""} // a stream
	}
	return answer{res.StatusCode, string(must(io.ReadAll(res.Body)))}
}

// address returns the URL and the headers of a caller's request.
func (c *caller) address(path string) (string, http.Header) {
	header := http.Header{}
	if c.task != "" { // as the agent does it: see package dockersocket
		header.Set(callers.TaskHeader, c.task)
		if !strings.HasPrefix(path, "/v1.") {
			path = "/v1.45" + path
		}
	}
	if c.password != "" {
		header.Set("Authorization", "Basic "+encode(c.rank+":"+c.password))
	}
	return "https://" + host + path, header
}

func (w *world) do(ctx context.Context, c *caller, verb, path, contentType string, body []byte) *http.Response {
	url, header := c.address(path)
	r := must(http.NewRequestWithContext(ctx, verb, url, bytes.NewReader(body)))
	r.Header = header
	r.Header.Set("Content-Type", contentType)
	client := *c.client
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if client.Jar != nil { // no request signs the person out
		for _, cookie := range client.Jar.Cookies(r.URL) {
			r.AddCookie(cookie)
		}
		client.Jar = nil
	}
	res, err := client.Do(r)
	if err != nil {
		w.Fatalf("%s: %v", c.name, err)
	}
	return res
}

// call makes a call of Warren's API, in Connect's protocol. Without a request in JSON, it sends a message
// that cannot be decoded.
func (w *world) call(ctx context.Context, c *caller, on way, method protoreflect.MethodDescriptor, request, proof string) answer {
	message, path := []byte{0xff}, access.Procedure(method)
	if request != "" {
		message = w.marshal(method, request)
	}
	if on != api {
		path = "/api" + path
	}
	if on == webSocket {
		return w.callOnWebSocket(ctx, c, path, message, proof)
	}
	if !isStream(method) {
		res := w.do(ctx, c, http.MethodPost, path, "application/proto", message)
		defer res.Body.Close()
		return answer{res.StatusCode, string(must(io.ReadAll(res.Body)))}
	}
	framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	res := w.do(ctx, c, http.MethodPost, path, "application/connect+proto", framed)
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return answer{res.StatusCode, string(must(io.ReadAll(res.Body)))}
	}
	return readStream(proof, func() ([]byte, bool) {
		prefix := make([]byte, 5)
		must(io.ReadFull(res.Body, prefix))
		message := make([]byte, binary.BigEndian.Uint32(prefix[1:]))
		must(io.ReadFull(res.Body, message))
		return message, prefix[0]&2 != 0
	})
}

// marshal encodes a request. That of DryRun is another request, such as `DryRun ScaleService {…}`.
func (w *world) marshal(method protoreflect.MethodDescriptor, request string) []byte {
	if name, planned, _ := strings.Cut(request, " "); method.Name() == "DryRun" {
		inner := methods()[name]
		request = string(must(json.Marshal(map[string]any{"procedure": access.Procedure(inner), "request": w.marshal(inner, planned)})))
	}
	m := dynamicpb.NewMessage(method.Input())
	if err := protojson.Unmarshal([]byte(request), m); err != nil {
		w.Fatalf("%s %s: %v", method.Name(), request, err)
	}
	return must(proto.Marshal(m))
}

func (w *world) callOnWebSocket(ctx context.Context, c *caller, path string, message []byte, proof string) answer {
	url, header := c.address(path)
	socket, res, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: c.client, HTTPHeader: header}) //nolint:bodyclose // Dial does it
	if err != nil && res != nil {
		return answer{res.StatusCode, err.Error()}
	}
	defer must(socket, err).CloseNow()
	socket.SetReadLimit(-1)
	socket.Write(ctx, websocket.MessageBinary, message)
	return readStream(proof, func() ([]byte, bool) {
		kind, message, err := socket.Read(ctx)
		return must(message, err), kind == websocket.MessageText
	})
}

// readStream reads messages until one contains the proof, or the stream ends.
func readStream(proof string, next func() (message []byte, last bool)) answer {
	for text := ""; ; {
		message, last := next()
		if text += string(message); !last && strings.Contains(text, proof) {
			return answer{http.StatusOK, text}
		}
		if last {
			var end struct{ Error struct{ Code string } }
			json.Unmarshal(message, &end)
			status, known := map[string]int{
				"": http.StatusOK, "unauthenticated": http.StatusUnauthorized, "permission_denied": http.StatusForbidden,
			}[end.Error.Code]
			if !known {
				status = http.StatusBadRequest
			}
			return answer{status, text}
		}
	}
}
