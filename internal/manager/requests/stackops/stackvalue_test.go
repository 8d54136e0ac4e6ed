package stackops_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withDigests returns a request with the digests of the values instead of the values.
func withDigests(req *warrenv1.DeployStackRequest) *warrenv1.DeployStackRequest {
	req = proto.CloneOf(req)
	for _, value := range req.GetSecretValues() {
		digest := sha256.Sum256(value)
		req.ValueDigests = append(req.ValueDigests, &warrenv1.ValueDigest{Sha256: digest[:], SizeBytes: uint32(len(value))})
	}
	req.SecretValues = nil
	return req
}

// uploadAndDeploy deploys a stack as clients deploy a large one. It also returns the indexes of the
// uploaded values.
func uploadAndDeploy(s *Server, req *warrenv1.DeployStackRequest) (*warrenv1.DeployStackResponse, []uint32) {
	s.T.Helper()
	index := s.Store.Snapshot().Index()
	res := Must(s, s.Stacks.DeployStack, withDigests(req))
	missing := res.GetMissingValues()
	if len(missing) == 0 {
		return res, nil
	}
	if s.Store.Snapshot().Index() != index {
		s.T.Error("a deploy with missing values has written")
	}
	for _, i := range missing {
		spec := req.GetSpec().GetSecrets()[i].GetSpec()
		Must(s, s.Stacks.UploadStackValue, &warrenv1.UploadStackValueRequest{Kind: spec.GetKind(), Name: spec.GetName(), Value: req.GetSecretValues()[i]})
	}
	if res = Must(s, s.Stacks.DeployStack, withDigests(req)); len(res.GetMissingValues()) > 0 {
		s.T.Fatalf("values %v are missing after the upload", res.GetMissingValues())
	}
	return res, missing
}

// largeStack returns a stack with one config for each text. Each config has 300,000 bytes.
func largeStack(contents ...string) *warrenv1.DeployStackRequest {
	req := &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{Spec("shop_web")}}}
	for i, text := range contents {
		name := fmt.Sprintf("shop_%d", i)
		req.Spec.Secrets = append(req.Spec.Secrets, &warrenv1.StackSecret{Spec: &warrenv1.SecretSpec{Kind: AConfig, Name: name}})
		req.SecretValues = append(req.SecretValues, bytes.Repeat([]byte(text), 300_000))
		container := req.GetSpec().GetServices()[0].GetTask().GetContainer()
		container.Secrets = append(container.GetSecrets(), &warrenv1.SecretUse{Kind: AConfig, Name: name})
	}
	return req
}

func TestDeployStackUploadsOnlyMissingValues(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	largest := 0
	s.Proposer.OnCommit(func(before, after state.Snapshot) {
		size := 0
		for data := range after.AllSecretData() {
			if before.SecretData(data.GetMeta().GetId()) == nil {
				size += len(data.GetSealed())
			}
		}
		largest = max(largest, size)
	})
	dry := withDigests(largeStack("a", "b", "c", "d"))
	dry.DryRun = true
	if res := Must(s, s.Stacks.DeployStack, dry); len(res.GetMissingValues()) > 0 || len(DescribeChanges(res.GetChanges())) != 5 || s.Store.Snapshot().Stack("shop") != nil {
		t.Errorf("the dry run returned %v", res)
	}
	for _, step := range []struct {
		req  *warrenv1.DeployStackRequest
		want []uint32
	}{
		{largeStack("a", "b", "c", "d"), []uint32{0, 1, 2, 3}},
		{largeStack("a", "b", "c", "d"), nil},
		{largeStack("a", "x", "c", "d"), []uint32{1}},
		{largeStack("y", "y", "y", "y"), []uint32{0, 1, 2, 3}},
		{largeStack("a", "b", "c", "d"), nil}, // the earlier versions have these values
	} {
		if _, got := uploadAndDeploy(s, step.req); !slices.Equal(got, step.want) {
			t.Errorf("uploaded %v, want %v", got, step.want)
		}
		wantContent(s, step.req)
	}
	Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	wantContent(s, largeStack("y", "y", "y", "y"))
	for i := range 4 {
		for number := range s.Store.Snapshot().Uploads(specs.SecretID(AConfig, fmt.Sprintf("shop_%d", i))) {
			t.Errorf("version %d of config %d is unused", number, i)
		}
	}
	if largest < 300_000 || largest > 600_000 {
		t.Errorf("a transaction contains %d bytes of values", largest)
	}
}

// The number of an uploaded value is taken, so other writes of the same secret must use another one.
func TestUploadedValueDoesNotBlockSecret(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	upload := &warrenv1.UploadStackValueRequest{Name: "key", Value: []byte("uploaded")}
	Must(s, s.Stacks.UploadStackValue, upload)
	s.CreatedSecret(ASecret, "key", "created")
	Must(s, s.Stacks.UploadStackValue, upload)
	Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "key", Value: []byte("updated")})
	now := s.Store.Snapshot()
	if value, err := s.CA.OpenSecret(now, "secret/key", specs.CurrentVersion(now.Secret("secret/key")).GetNumber()); string(value) != "updated" {
		t.Errorf("got %q, %v", value, err)
	}
}

func TestUploadStackValueRefusesInvalidRequests(t *testing.T) {
	s := ServeSecrets(t)
	for words, req := range map[string]*warrenv1.UploadStackValueRequest{
		"must not be empty":   {Name: "key"},
		"at most 512000":      {Name: "key", Value: make([]byte, 512_001)},
		"letters, digits and": {Name: "a/b", Value: []byte("x")},
		"registry":            {Kind: warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, Name: "docker.io", Value: []byte("x")},
	} {
		_, err := Call(s, s.Stacks.UploadStackValue, req)
		Refused(t, err, connect.CodeInvalidArgument, words)
	}
	req := withDigests(largeStack("a", "b"))
	req.ValueDigests = req.GetValueDigests()[:1]
	_, err := Call(s, s.Stacks.DeployStack, req)
	Refused(t, err, connect.CodeInvalidArgument, "1 digests for 2 secrets")
}
