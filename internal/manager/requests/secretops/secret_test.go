package secretops_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func versions(s *warrenv1.ServiceSpec) (numbers []uint64) {
	for _, u := range s.GetTask().GetContainer().GetSecrets() {
		numbers = append(numbers, u.GetVersion())
	}
	return numbers
}

func TestCreateReadAndDeleteSecrets(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "hunter2")
	s.CreatedSecret(AConfig, "password", "a config with the name of a secret")
	for name, c := range map[string]struct {
		kind  warrenv1.SecretKind
		value string
		words string
	}{
		"password": {ASecret, "x", "already exists"},
		"a b":      {ASecret, "x", "name"},
		"empty":    {ASecret, "", "must not be empty"},
		"large":    {ASecret, strings.Repeat("x", 512_001), "at most 512000"},
	} {
		if _, err := s.CreateSecret(c.kind, name, c.value); err == nil || !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.CreatedSecret(AConfig, "large", strings.Repeat("x", 512_001))

	config := Must(s, s.Secrets.ReadConfig, &warrenv1.ReadConfigRequest{Name: "password"})
	if string(config.GetValue()) != "a config with the name of a secret" || config.GetVersion() != 1 {
		t.Errorf("read %v", config)
	}
	s.CreatedSecret(ASecret, "hidden", "x")
	_, err := Call(s, s.Secrets.ReadConfig, &warrenv1.ReadConfigRequest{Name: "hidden"})
	Refused(t, err, connect.CodePermissionDenied, "only the tasks")

	s.Created("web", Using(&warrenv1.SecretUse{Name: "password"}))
	entry := Must(s, s.Secrets.GetSecret, &warrenv1.GetSecretRequest{Name: "password"}).GetEntry()
	if !slices.Equal(entry.GetServices(), []string{"web"}) || entry.GetSecret().GetVersions()[0].GetSizeBytes() != 7 {
		t.Errorf("got %v", entry)
	}
	var listed []string
	for token := ""; ; {
		page := Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{PageSize: 1, PageToken: token})
		for _, e := range page.GetSecrets() {
			listed = append(listed, e.GetSecret().GetSpec().GetName())
		}
		if token = page.GetNextPageToken(); token == "" {
			break
		}
	}
	if !slices.Equal(listed, []string{"hidden", "password"}) {
		t.Errorf("listed %q", listed)
	}
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "password"})
	Refused(t, err, connect.CodeFailedPrecondition, "service web is using it", "--secret-rm password")
	Must(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "hidden"})
	for o := range s.Store.Snapshot().Objects() {
		if data, ok := o.(*statev1.SecretData); ok && strings.Contains(data.GetMeta().GetId(), "hidden") {
			t.Error("the value of a deleted secret is still stored")
		}
	}
}

// The value must not be readable in anything that leaves the manager or is written to a disk.
func TestSecretValueEncryptedInState(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "hunter2 is the marker")
	var saved bytes.Buffer
	if err := s.Store.Snapshot().Save(&saved); err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(saved.Bytes(), []byte("marker")) {
		t.Error("a snapshot contains the value")
	}
}

func TestTemplateThatAgentsCannotUseRefused(t *testing.T) {
	s := ServeSecrets(t)
	create := func(text string) error {
		_, err := Call(s, s.Secrets.CreateSecret, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: AConfig, Name: "conf", Template: true}, Value: []byte(text)})
		return err
	}
	Refused(t, create("a\n{{range .X}}{{end}}"), connect.CodeInvalidArgument, "line 2: {{range .X}} is not supported")
	if err := create(`{{if env "A"}}a{{end}}`); err != nil {
		t.Fatal(err)
	}
	_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: AConfig, Name: "conf", Value: []byte("{{end}}")})
	Refused(t, err, connect.CodeInvalidArgument, "unexpected {{end}}")
}

func TestNewTemplateRefusedWhileAgentIsOld(t *testing.T) {
	old := statetest.Node("n1")
	s := ServeSecrets(t, old)
	create := func(name, text string) error {
		_, err := Call(s, s.Secrets.CreateSecret, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: AConfig, Name: name, Template: true}, Value: []byte(text)})
		return err
	}
	Refused(t, create("new", `{{env "A" | len}}`), connect.CodeFailedPrecondition, "the agent of node n1 is too old for the template of config new")
	if err := create("old", `{{env "A"}}`); err != nil {
		t.Error(err)
	}
	old.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_TEMPLATES}
	statetest.Put(t, s.Store, old)
	if err := create("new", `{{env "A" | len}}`); err != nil {
		t.Error(err)
	}
}

func TestUpdateSecretReplacesTasks(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "one")
	s.CreatedSecret(AConfig, "conf", "one")
	none := warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE
	s.Created("web", Using(&warrenv1.SecretUse{Name: "password"}, &warrenv1.SecretUse{Kind: AConfig, Name: "conf"}))
	s.Created("api", Using(&warrenv1.SecretUse{Name: "password", OnChange: none}))
	s.Created("old", Using(&warrenv1.SecretUse{Name: "password", Version: 1, Pinned: true}))
	s.Created("other")

	update := func(value string) *warrenv1.UpdateSecretResponse {
		return Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "password", Value: []byte(value)})
	}
	if same := update("one"); len(same.GetUpdatedServices()) > 0 || len(same.GetSecret().GetVersions()) != 1 {
		t.Errorf("an equal value: %v", same)
	}
	if got := update("two"); !slices.Equal(got.GetUpdatedServices(), []string{"web"}) || len(got.GetSecret().GetVersions()) != 2 {
		t.Errorf("a new value: %v", got)
	}
	web := s.Store.Snapshot().ServiceByName("web")
	if got := versions(web.GetSpec()); web.GetRevision() != 2 || !slices.Equal(got, []uint64{2, 1}) {
		t.Errorf("revision %d has versions %v", web.GetRevision(), got)
	}
	if api := s.Store.Snapshot().ServiceByName("api"); api.GetRevision() != 1 || !slices.Equal(versions(api.GetSpec()), []uint64{0}) {
		t.Errorf("a service that follows the secret has %v", api)
	}
	// A rollback returns to the old value. Another update of the service, which does not concern
	// the secret, keeps this old value.
	Must(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "web"})
	web = s.Store.Snapshot().ServiceByName("web")
	if got := versions(web.GetSpec()); !slices.Equal(got, []uint64{1, 1}) {
		t.Errorf("after a rollback: versions %v", got)
	}
	// The user repeats the command with the same value, so the service must use it again.
	if got := update("two"); !slices.Equal(got.GetUpdatedServices(), []string{"web"}) || len(got.GetSecret().GetVersions()) != 2 {
		t.Errorf("the same value after a rollback: %v", got)
	}
	if got := versions(s.Store.Snapshot().ServiceByName("web").GetSpec()); !slices.Equal(got, []uint64{2, 1}) {
		t.Errorf("the same value after a rollback: versions %v", got)
	}
}

func TestServiceWithInvalidSecretsRefused(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "x")
	signal := warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_SIGNAL
	for name, c := range map[string]struct {
		uses  []*warrenv1.SecretUse
		words string
	}{
		"missing":      {[]*warrenv1.SecretUse{{Name: "nope"}}, "warrenctl secret create nope"},
		"other kind":   {[]*warrenv1.SecretUse{{Name: "password", Kind: AConfig}}, "config password does not exist"},
		"old version":  {[]*warrenv1.SecretUse{{Name: "password", Version: 7}}, "no version 7"},
		"same target":  {[]*warrenv1.SecretUse{{Name: "password"}, {Name: "password", Target: "/run/secrets/../secrets/password"}}, "use different targets"},
		"folder":       {[]*warrenv1.SecretUse{{Name: "password", Target: "/etc/"}}, "path of a file"},
		"env and file": {[]*warrenv1.SecretUse{{Name: "password", Target: "/a", Env: "A"}}, "either a file or"},
		"env changes":  {[]*warrenv1.SecretUse{{Name: "password", Env: "A", OnChange: signal, Signal: "HUP"}}, "cannot change"},
		"no signal":    {[]*warrenv1.SecretUse{{Name: "password", OnChange: signal}}, "on-change=signal:HUP"},
	} {
		if _, err := s.Create("web", Using(c.uses...)); err == nil || !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDeleteSecretFailsIfServiceUsesIt(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "x")
	s.Proposer.Before = func() {
		s.Proposer.Before = nil
		s.Created("web", Using(&warrenv1.SecretUse{Name: "password"}))
	}
	_, err := Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "password"})
	Refused(t, err, connect.CodeFailedPrecondition, "service web is using it")
}

func TestDeleteSecretFailsIfScheduleUsesIt(t *testing.T) {
	s := ServeSecrets(t, &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "nightly"}, Spec: &warrenv1.ScheduleSpec{
		Name: "nightly", Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{PassphraseSecret: "phrase"}},
	}})
	s.CreatedSecret(ASecret, "phrase", "x")
	_, err := Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "phrase"})
	Refused(t, err, connect.CodeFailedPrecondition, "secret phrase cannot be deleted", "warrenctl schedule rm nightly")
}

func TestCreateSecretNeedsUpgradedManagers(t *testing.T) {
	s := ServeSecrets(t, &statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}, Hostname: "m2", Version: "v1"})
	statetest.Put(t, s.Store, statetest.Cluster(func(c *warrenv1.Cluster) { c.Format = 1 }))
	_, err := s.CreateSecret(ASecret, "password", "x")
	Refused(t, err, connect.CodeFailedPrecondition, "manager m2 runs version v1", "upgrade")
	if errors.Is(err, nil) || s.Store.Snapshot().Secret("secret/password") != nil {
		t.Error("it was created")
	}
}

// A manager of the first release does not know the address of a port. As the leader, it would open
// the port on all addresses.
func TestNewSettingsNeedUpgradedManagers(t *testing.T) {
	s := Serve(t, &statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}, Hostname: "m2", Version: "v1"})
	statetest.Put(t, s.Store, statetest.Cluster(func(c *warrenv1.Cluster) { c.Format = 1 }))
	for what, edits := range map[string][]func(*warrenv1.ServiceSpec){
		"jobs":                   {AsJob},
		"ports on one address":   {Ingress(5432, 5432), Addresses("127.0.0.1")},
		"settings such as --dns": {func(s *warrenv1.ServiceSpec) { s.Task.Container.Privileged = true }},
	} {
		_, err := s.Create("db", edits...)
		Refused(t, err, connect.CodeFailedPrecondition, what, "can be used when the whole cluster has been upgraded: manager m2 runs version v1")
	}
	s.Created("db", Ingress(5432, 5432), Addresses("0.0.0.0"))
}

func TestDeleteSecretFailsIfOldTasksUseIt(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "old")
	web := s.Created("web", Using(&warrenv1.SecretUse{Name: "password"}))
	statetest.Put(t, s.Store, statetest.Task("t1", web.GetMeta().GetId(), 1, "n1"))
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web")})
	_, err := Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "password"})
	Refused(t, err, connect.CodeFailedPrecondition, "old tasks of web use it")
}

func TestRecreatedSecretGetsNewVersionNumbers(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "password", "old")
	s.Created("web", Using(&warrenv1.SecretUse{Name: "password"}))
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web")})
	Must(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "password"})
	again, err := s.CreateSecret(ASecret, "password", "new")
	if err != nil || again.GetVersions()[0].GetNumber() != 2 {
		t.Fatalf("got %v, %v", again, err)
	}
	// A rollback is refused: the earlier revision needs version 1 of the secret, which was deleted.
	_, err = Call(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "web"})
	Refused(t, err, connect.CodeInvalidArgument, "has no version 1 any more")
}
