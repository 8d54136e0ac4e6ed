package audit

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// subject is the object that a request changes, and the request's options.
type subject struct {
	// name is the name of the object in the request.
	name string
	// The options that are set in the request, such as force.
	with string
	// command is the program that the caller runs in a task, with its arguments.
	command string
	// image is the image of the container that Warren creates for this program, and user is the
	// user that the caller has chosen for it.
	image, user string
	// path and port say which files and which port of a task the caller uses.
	path, port string
	// digest identifies the part of an image that the caller uploads.
	digest string
	// copy is the node whose copy of a mirrored volume the caller accepts.
	copy string
}

// naming lists the fields of a request that can contain the name of the object. The first field
// that is set is used. "spec.name" means the field `name` of the message in the field `spec`.
var naming = []string{
	"ref", "refs", "name", "spec.name", "receiver.name", "start.name", "repository", "start.repository", "stack",
	"role", "addr", "advertise_addr", "task", "start.task", "host", "address", "spec.address", "node", "nodes",
}

// subjectOf returns the subject of a request. It reads only names, roles, bool fields, and the
// commands, images, users, paths and ports that callers use in tasks, because other fields may
// contain secrets.
func subjectOf(m proto.Message) subject {
	s := subjectIn(m.ProtoReflect())
	switch m := m.(type) {
	case *warrenv1.ExecTaskRequest:
		s.command = commandLine(m.GetStart().GetCommand())
		s.image, s.user = m.GetStart().GetDebugImage(), m.GetStart().GetUser()
	case *warrenv1.CreateServiceRequest:
		if task := m.GetSpec().GetTask(); task.GetAttached() { // `warrenctl run`
			s.command = commandLine(slices.Concat(task.GetContainer().GetCommand(), task.GetContainer().GetArgs()))
			s.image, s.user = task.GetContainer().GetImage(), task.GetContainer().GetUser()
		}
	case *warrenv1.AcceptVolumeCopyRequest:
		s.copy = m.GetNode()
	case *warrenv1.UploadBlobRequest:
		s.digest = m.GetStart().GetDigest()
	case *warrenv1.PushManifestRequest:
		s.name += texts.WithPrefix(":", m.GetTag())
	case *warrenv1.CopyFromTaskRequest:
		s.path = m.GetPath()
	case *warrenv1.CopyFromBackupRequest:
		s.path = m.GetVolume() + ":" + m.GetPath()
	case *warrenv1.CopyStackRequest:
		s.path = m.GetCopy()
	case *warrenv1.RestoreStackRequest:
		s.path = m.GetVolume()
	case *warrenv1.CopyToTaskRequest:
		s.path = m.GetStart().GetPath()
	case *warrenv1.ForwardPortRequest:
		s.port = strconv.FormatUint(uint64(m.GetStart().GetPort()), 10)
		if m.GetStart().GetProtocol() == warrenv1.Protocol_PROTOCOL_UDP {
			s.port += "/udp"
		}
	}
	return s
}

// commandLine returns a command as one text. It quotes words that contain more than simple
// characters.
func commandLine(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if quoted[i] = word; word == "" || strings.ContainsAny(word, " \t\n\"'\\") {
			quoted[i] = strconv.Quote(word)
		}
	}
	return strings.Join(quoted, " ")
}

func subjectIn(request protoreflect.Message) subject {
	var s subject
	for _, path := range naming {
		if s.name = read(request, path); s.name != "" {
			break
		}
	}
	var with []string
	fields := request.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.ContainingOneof() != nil && f.Kind() == protoreflect.MessageKind && request.Has(f) {
			// A request of a stream contains one of several possible messages. Read the subject
			// from this message.
			return subjectIn(request.Get(f).Message())
		}
		if f.Kind() == protoreflect.BoolKind && !f.IsList() && !redacted(f) && request.Get(f).Bool() {
			with = append(with, string(f.Name()))
		}
	}
	s.with = strings.Join(with, ",")
	return s
}

// read returns the text or the role in the field at a path, such as spec.name. It returns "" if the
// field is empty, has another type, or contains a secret.
func read(m protoreflect.Message, path string) string {
	name, rest, deeper := strings.Cut(path, ".")
	f := m.Descriptor().Fields().ByName(protoreflect.Name(name))
	if f == nil || f.IsList() && f.Kind() != protoreflect.StringKind || f.IsMap() || redacted(f) || !m.Has(f) {
		return ""
	}
	if f.IsList() {
		var refs []string
		for i := range m.Get(f).List().Len() {
			refs = append(refs, m.Get(f).List().Get(i).String())
		}
		return strings.Join(refs, ",")
	}
	switch {
	case deeper && f.Kind() == protoreflect.MessageKind:
		return read(m.Get(f).Message(), rest)
	case deeper:
		return ""
	case f.Kind() == protoreflect.StringKind:
		return m.Get(f).String()
	case f.Kind() == protoreflect.EnumKind && f.Enum().FullName() == warrenv1.Role(0).Descriptor().FullName():
		return roleName(warrenv1.Role(m.Get(f).Enum()))
	}
	return ""
}

// redacted reports whether a field contains a secret.
func redacted(f protoreflect.FieldDescriptor) bool {
	options, ok := f.Options().(*descriptorpb.FieldOptions)
	return ok && options.GetDebugRedact()
}

// result identifies the object that a call has created, changed or deleted.
type result struct {
	id      string
	version uint64
	digest  string // of a pushed image
}

// identifying lists the fields that identify an object if the response does not contain the object
// itself.
var identifying = []string{"id", "name", "manager_id", "cluster_id", "output.started.task_id", "connected.task_id"}

// resultOf returns the id and version of the object in a response.
func resultOf(m proto.Message) result {
	response := m.ProtoReflect()
	digest := read(response, "digest")
	fields := response.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.Kind() != protoreflect.MessageKind || f.IsList() || f.IsMap() || !response.Has(f) {
			continue
		}
		object, ok := response.Get(f).Message().Interface().(interface{ GetMeta() *warrenv1.Meta })
		if ok {
			return result{object.GetMeta().GetId(), object.GetMeta().GetVersion(), digest}
		}
	}
	for _, name := range identifying {
		if id := read(response, name); id != "" {
			return result{id: id}
		}
	}
	return result{digest: digest}
}
