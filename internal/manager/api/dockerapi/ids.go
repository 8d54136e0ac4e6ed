package dockerapi

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"

	"github.com/cuemby/warren/internal/id"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Services, tasks and nodes have the same ids as in Warren. Other objects have no suitable id there, so
// this file derives one from what does not change.

// objectID returns the id of an object that Warren identifies by its name, such as a network or a
// secret. If the object is deleted and created again, it has another id, as in Docker.
func objectID(kind, name string, meta *warrenv1.Meta) string {
	digest := sha256.Sum256([]byte(kind + "/" + name + "/" + meta.GetCreatedAt().AsTime().String()))
	return hex.EncodeToString(digest[:])[:25]
}

// named is an object with a name and an id that objectID has returned.
type named[T any] struct {
	id, name string
	object   T
}

// find returns the object with an id or a name, or whose id begins with ref. An id comes before a name,
// because an object can have the id of another one as its name.
func find[T any](kind, ref string, all []named[T]) (T, error) {
	var byName, found []T
	for _, o := range all {
		switch {
		case o.id == ref:
			return o.object, nil
		case o.name == ref:
			byName = append(byName, o.object)
		case ref != "" && strings.HasPrefix(o.id, ref):
			found = append(found, o.object)
		}
	}
	if len(byName) > 0 {
		return byName[0], nil
	}
	switch len(found) {
	case 0:
		return *new(T), problem(http.StatusNotFound, "%s %s not found", kind, ref)
	case 1:
		return found[0], nil
	}
	return *new(T), problem(http.StatusBadRequest, "%s %s is ambiguous (%d matches found)", kind, ref, len(found))
}

// taskDigits is the number of hexadecimal digits at the start of a container's id that contain the id of
// its task.
const taskDigits = 20

// containerID returns the id of a task's container: 64 hexadecimal digits, because programs check that
// (Portainer: api/http/handler/websocket). Its start contains the task's id.
func containerID(task string) string {
	raw, err := id.Encoding.DecodeString(task)
	if err != nil || hex.EncodedLen(len(raw)) != taskDigits {
		return ""
	}
	rest := sha256.Sum256([]byte(task))
	return hex.EncodeToString(raw) + hex.EncodeToString(rest[:])[:64-taskDigits]
}

// taskOf returns the id of the task whose container has this id. If the id is shorter, it returns the
// start of the task's id. It returns a name, or the id of a task, unchanged.
func taskOf(container string) string {
	digits := container[:min(len(container), taskDigits)]
	if len(digits) < 5 { // too short for one character of a task's id to be certain
		return container
	}
	raw, err := hex.DecodeString(digits[:len(digits)/2*2])
	if err != nil {
		return container
	}
	return id.Encoding.EncodeToString(raw)[:len(raw)*8/5]
}
