package inputlimit

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/iotest"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

func TestReadAllAcceptsExactlyTheLimit(t *testing.T) {
	const limit = 2 << 10
	text := strings.Repeat("x", limit)
	if got, err := ReadAll(iotest.DataErrReader(strings.NewReader(text)), "the file", limit); err != nil || string(got) != text {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
	got, err := ReadAll(iotest.DataErrReader(strings.NewReader(text+"x")), "the file", limit)
	if len(got) > limit || !errors.Is(err, ErrTooLarge) || err.Error() != "the file is too large: the limit is 2 KiB" {
		t.Errorf("one more byte: got %d bytes, %v", len(got), err)
	}
}

func TestCommasInJSONStringsAreNoValues(t *testing.T) {
	if err := CheckJSON([]byte(`["\"`+strings.Repeat(",", 2*MaxValues)+`"]`), "it"); err != nil {
		t.Error(err)
	}
}

func TestUsualRegularExpressionsAreAccepted(t *testing.T) {
	for _, pattern := range []string{"", `^ok$`, `(?i)\pL{1,1000}-[0-9a-f]{64}`, `^.{1000}.{1000}`, strings.Repeat("word|", 800)} {
		if _, err := Regexp(pattern); err != nil {
			t.Errorf("%.40s: %v", pattern, err)
		}
	}
}

// The count must not be lower than the number of values that the decoder creates.
func FuzzJSONValues(f *testing.F) {
	f.Add([]byte(`{"a\\":[1,{},"\",",[[]]],"b":null}`))
	var count func(any) int
	count = func(value any) (n int) {
		list, _ := value.([]any)
		object, _ := value.(map[string]any)
		for _, inner := range object {
			list = append(list, inner)
		}
		for _, inner := range list {
			n += 1 + count(inner)
		}
		return n
	}
	f.Fuzz(func(t *testing.T, document []byte) {
		var decoded any
		if got := jsonValues(document); json.Unmarshal(document, &decoded) == nil && got < count(decoded) {
			t.Errorf("counted %d of %d values", got, count(decoded))
		}
	})
}

func FuzzProtoValues(f *testing.F) {
	seed, _ := proto.Marshal(&descriptorpb.FileDescriptorProto{
		Dependency:     []string{"a", ""},
		MessageType:    []*descriptorpb.DescriptorProto{{NestedType: []*descriptorpb.DescriptorProto{{}, {}}}},
		SourceCodeInfo: &descriptorpb.SourceCodeInfo{Location: []*descriptorpb.SourceCodeInfo_Location{{Path: []int32{1, 2, 3}}}},
	})
	f.Add(seed)
	f.Add(bytes.Repeat([]byte{0x22, 0}, 9))
	var count func(protoreflect.Message) int
	count = func(m protoreflect.Message) (n int) {
		for field, value := range m.Range {
			switch {
			case field.IsList():
				n += value.List().Len()
				for i := 0; field.Message() != nil && i < value.List().Len(); i++ {
					n += count(value.List().Get(i).Message())
				}
			case field.Message() != nil:
				n += 1 + count(value.Message())
			}
		}
		return n
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		m := &descriptorpb.FileDescriptorProto{}
		got := ProtoValues(encoded, m.ProtoReflect().Descriptor())
		_ = proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(encoded, m) // what it has decoded before an error counts too
		if want := count(m.ProtoReflect()); got < want {
			t.Errorf("counted %d of %d values", got, want)
		}
	})
}
