package content

import (
	"errors"
	"fmt"
	"strings"

	"buf.build/go/protovalidate"
	"github.com/opencontainers/go-digest"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Parse reads the content of a stack. It applies the rules that the API applies to a deploy, because
// the text comes from outside the cluster. It refuses fields that only newer versions know.
func Parse(text []byte, stack string) (*statev1.StackContent, error) {
	if err := inputlimit.CheckJSON(text, "the content"); err != nil {
		return nil, err
	}
	c := &statev1.StackContent{}
	if protojson.Unmarshal(text, c) != nil || c.GetSpec() == nil { // the error could quote a secret
		return nil, errors.New("it is damaged, or a newer version of Warren has written it")
	}
	if err := Validate(c); err != nil {
		return nil, err
	}
	for _, v := range c.GetValues() {
		if files, err := Files(v); err != nil || files != nil && files.GetStack() != stack {
			return nil, fmt.Errorf("%q contains no files of this stack", v.GetSecret())
		}
	}
	for _, r := range c.GetRevisions() {
		if d := r.GetImageDigest(); d != "" && digest.Digest(d).Validate() != nil {
			return nil, fmt.Errorf("%q is not the digest of an image", d)
		}
	}
	for _, schedule := range c.GetSpec().GetSchedules() {
		if schedule.GetJob() == nil {
			return nil, fmt.Errorf("schedule %q has no job", schedule.GetName())
		}
	}
	return c, nil
}

// Validate checks a message from a backup against the rules in the .proto files.
func Validate(m proto.Message) error {
	if excess := inputlimit.FindExcess(m); excess != nil {
		return fmt.Errorf("%s: %s", excess.Field, excess.Text())
	}
	return protovalidate.Validate(m, protovalidate.WithFailFast())
}

// Files returns the sent files in a value, or nil if the value belongs to a secret or a config.
func Files(v *statev1.SavedValue) (*warrenv1.PackedFiles, error) {
	if !strings.HasPrefix(v.GetSecret(), specs.SecretID(specs.FilesKind, "")) {
		return nil, nil
	}
	return filetree.Parse(v.GetValue())
}
