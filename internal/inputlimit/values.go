package inputlimit

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// CheckJSON returns TooMany if a JSON document has more than MaxValues values. It does not check
// the syntax.
func CheckJSON(document []byte, what string) error {
	if len(document) > MaxValues && jsonValues(document) > MaxValues {
		return TooMany(what)
	}
	return nil
}

// jsonValues counts the commas and the opening brackets outside of strings. One of them precedes
// each value in an object or an array.
func jsonValues(document []byte) (values int) {
	quoted := false
	for i := 0; i < len(document); i++ {
		switch c := document[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case !quoted && (c == ',' || c == '{' || c == '['):
			values++
		}
	}
	return values
}

// CheckProto returns TooMany if an encoded protobuf message has more than MaxValues values.
func CheckProto(encoded []byte, kind protoreflect.MessageDescriptor, what string) error {
	if len(encoded) > MaxValues && ProtoValues(encoded, kind) > MaxValues {
		return TooMany(what)
	}
	return nil
}

// ProtoValues counts the nested messages, and the elements of lists and maps, in an encoded protobuf
// message. Other fields need no more memory than their bytes. It stops at a syntax error, as the
// decoder does.
func ProtoValues(encoded []byte, kind protoreflect.MessageDescriptor) int {
	return protoValues(encoded, kind, protowire.DefaultRecursionLimit)
}

func protoValues(encoded []byte, kind protoreflect.MessageDescriptor, depth int) (values int) {
	for len(encoded) > 0 && depth > 0 {
		number, wireType, tagBytes := protowire.ConsumeTag(encoded)
		if tagBytes < 0 {
			break
		}
		encoded = encoded[tagBytes:]
		valueBytes := protowire.ConsumeFieldValue(number, wireType, encoded)
		if valueBytes < 0 {
			break
		}
		switch field := kind.Fields().ByNumber(number); {
		case field == nil:
		case field.Message() != nil && wireType == protowire.BytesType:
			content, _ := protowire.ConsumeBytes(encoded)
			values += 1 + protoValues(content, field.Message(), depth-1)
		case field.IsList() && wireType == protowire.BytesType && isNumber(field.Kind()):
			values += valueBytes // a packed list: each byte can be an element
		case field.IsList():
			values++
		}
		encoded = encoded[valueBytes:]
	}
	return values
}

func isNumber(k protoreflect.Kind) bool {
	return k != protoreflect.StringKind && k != protoreflect.BytesKind
}
