package control

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/rpc"
)

// The rules in the proto limit the values of fields. For this service, they only limit the lengths.
// The managers check such rules with the library protovalidate. The agent checks them here, because
// this library needs 7 MB of memory even if it is never called. A test checks that this code and the
// library refuse the same requests.

// validateRequests refuses requests whose fields break the rules in the proto.
func validateRequests(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		return next(ctx, spec, validStream{stream})
	}
}

// validStream is a stream that refuses invalid requests.
type validStream struct{ connect.ServerStream }

// Receive implements connect.ServerStream.
func (s validStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	if m, ok := message.(proto.Message); ok {
		if err := check(m.ProtoReflect()); err != nil {
			return rpc.NewError(connect.CodeInvalidArgument, err)
		}
	}
	return nil
}

func check(m protoreflect.Message) error {
	var broken []error
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		rules, _ := proto.GetExtension(field.Options(), validate.E_Field).(*validate.FieldRules)
		if rules == nil {
			continue
		}
		if !field.IsList() {
			broken = append(broken, checkString(string(field.Name()), m.Get(field).String(), rules.GetString()))
			continue
		}
		list, name := m.Get(field).List(), string(field.Name())
		broken = append(broken, checkLength(name, "items", uint64(list.Len()), rules.GetRepeated().MinItems, rules.GetRepeated().MaxItems))
		for i := range list.Len() {
			broken = append(broken, checkString(fmt.Sprintf("%s[%d]", name, i), list.Get(i).String(), rules.GetRepeated().GetItems().GetString()))
		}
	}
	return errors.Join(broken...)
}

func checkString(name, value string, rules *validate.StringRules) error {
	if rules == nil {
		return nil
	}
	return checkLength(name, "characters", uint64(utf8.RuneCountInString(value)), rules.MinLen, rules.MaxLen)
}

func checkLength(name, of string, length uint64, minimum, maximum *uint64) error {
	switch {
	case minimum != nil && length < *minimum:
		return fmt.Errorf("%s: must have at least %d %s", name, *minimum, of)
	case maximum != nil && length > *maximum:
		return fmt.Errorf("%s: must have at most %d %s", name, *maximum, of)
	}
	return nil
}
