package alertops_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const hookURL = "https://hooks.example.com/hidden"

func alerts(s *Server) warrenv1connect.AlertServiceClient {
	return warrenv1connect.NewAlertServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
}

func webhook(name, secret string) *warrenv1.AlertReceiver {
	return &warrenv1.AlertReceiver{Name: name, Kind: warrenv1.AlertKind_ALERT_KIND_WEBHOOK, Secret: secret}
}

func createReceiver(s *Server, r *warrenv1.AlertReceiver, value string) (*warrenv1.AlertReceiver, error) {
	res, err := Call(s, alerts(s).CreateAlertReceiver, &warrenv1.CreateAlertReceiverRequest{Receiver: r, Value: []byte(value)})
	return res.GetReceiver(), err
}

func createdReceiver(s *Server, name, url string) (secret string) {
	s.T.Helper()
	r, err := createReceiver(s, webhook(name, ""), url)
	if err != nil {
		s.T.Fatal(err)
	}
	return r.GetSecret()
}

// setReceivers replaces the receivers with the call of the released versions.
func setReceivers(s *Server, all ...*warrenv1.AlertReceiver) error {
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.Alerts = all
	_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})
	return err
}

// storeReceivers stores receivers without rules, as released versions did.
func storeReceivers(s *Server, all ...*warrenv1.AlertReceiver) {
	statetest.Put(s.T, s.Store, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.Alerts = all }))
}

func setSignIn(s *Server, password string) error {
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.Dashboard = &warrenv1.DashboardSettings{Host: "ops.example.com", Issuer: "https://id.example.com", ClientId: "warren"}
	_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster, OidcClientSecret: []byte(password)})
	return err
}

func stackWithSecret(name, value string) *warrenv1.DeployStackRequest {
	return &warrenv1.DeployStackRequest{
		Name: "shop", SecretValues: [][]byte{[]byte(value)},
		Spec: &warrenv1.StackSpec{Secrets: []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: name, ForBackups: true}}}},
	}
}

func TestReceiverAndSecretInOneTransaction(t *testing.T) {
	s := ServeSecrets(t)
	var commits atomic.Int32
	s.Proposer.OnCommit(func(_, after state.Snapshot) {
		commits.Add(1)
		if receivers := len(after.Cluster().GetSpec().GetAlerts()); (receivers > 0) != (after.Secret("secret/alert-ops") != nil) {
			t.Errorf("a state has %d receivers, and the secret %v", receivers, after.Secret("secret/alert-ops"))
		}
	})
	createdReceiver(s, "ops", hookURL)
	if r := Must(s, alerts(s).UpdateAlertReceiver, &warrenv1.UpdateAlertReceiverRequest{Name: "ops", Paused: new(true)}); !r.GetReceiver().GetPaused() {
		t.Errorf("paused: %v", r)
	}
	Must(s, alerts(s).DeleteAlertReceiver, &warrenv1.DeleteAlertReceiverRequest{Name: "ops"})
	if commits.Load() != 3 || s.Store.Snapshot().SecretData(state.SecretDataID("secret/alert-ops", 1)) != nil {
		t.Errorf("%d transactions, or the value is left", commits.Load())
	}
	_, err := Call(s, alerts(s).DeleteAlertReceiver, &warrenv1.DeleteAlertReceiverRequest{Name: "ops"})
	Refused(t, err, connect.CodeNotFound, "alert ls")
}

func TestReceiverNeverReusesSecret(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "alert-ops", "of an operator")
	s.Created("web", Using(&warrenv1.SecretUse{Name: "alert-ops"}))
	long := strings.Repeat("a", 62)
	for name, want := range map[string]string{"ops": "alert-ops-2", long + "1": "alert-" + long[:56] + "-2"} {
		if got := createdReceiver(s, name, hookURL); got != want {
			t.Errorf("got the secret %s, want %s", got, want)
		}
	}
	if got := s.Store.Snapshot().Secret("secret/alert-ops"); len(got.GetVersions()) != 1 || got.GetSpec().GetForBackups() {
		t.Errorf("the existing secret has changed: %v", got)
	}
}

// CreateAlertReceiver and UpdateCluster refuse the same receivers.
func TestReceiverRulesOfBothCalls(t *testing.T) {
	kind := func(k warrenv1.AlertKind, email *warrenv1.AlertEmail) *warrenv1.AlertReceiver {
		return &warrenv1.AlertReceiver{Name: "boss", Kind: k, Email: email}
	}
	email := func(to, server, user string) *warrenv1.AlertReceiver {
		return kind(warrenv1.AlertKind_ALERT_KIND_EMAIL, &warrenv1.AlertEmail{To: to, From: "warren@example.com", Server: server, User: user})
	}
	for i, c := range []struct {
		receiver     *warrenv1.AlertReceiver
		value, words string
	}{
		{webhook("Boss!", ""), hookURL, "1 to 63 characters"},
		{webhook("boss", ""), "", "needs a URL"},
		{webhook("boss", ""), "example.com/hidden", "needs a URL"},
		{kind(warrenv1.AlertKind_ALERT_KIND_NTFY, nil), "https://ntfy.example.com/", "no topic"},
		{kind(warrenv1.AlertKind_ALERT_KIND_PAGERDUTY, nil), " \n", "integration key"},
		{kind(warrenv1.AlertKind_ALERT_KIND_EMAIL, nil), "", "is missing"},
		{kind(warrenv1.AlertKind_ALERT_KIND_SLACK, email("a@example.com", "mail:25", "").GetEmail()), hookURL, "only for receivers of the kind email"},
		{email("boss", "mail:25", ""), "", "is not an e-mail address"},
		{email("a@example.com", "mail", ""), "", "HOST:PORT"},
		{email("a@example.com", "mail:25", "warren"), "", "both a user and a password"},
		{email("a@example.com", "mail:25", ""), "hidden", "both a user and a password"},
	} {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			s := ServeSecrets(t)
			ops, named := webhook("ops", createdReceiver(s, "ops", hookURL)), proto.CloneOf(c.receiver)
			if c.value != "" {
				named.Secret = "value"
				s.CreatedSecret(ASecret, "value", c.value)
			}
			index := s.Store.Snapshot().Index()
			_, created := createReceiver(s, c.receiver, c.value)
			for _, err := range []error{created, setReceivers(s, ops, named)} {
				if err == nil || !strings.Contains(err.Error(), c.words) || strings.Contains(err.Error(), "hidden") {
					t.Errorf("got %v, want %q without the value", err, c.words)
				}
			}
			if s.Store.Snapshot().Index() != index {
				t.Error("a refused request has written")
			}
		})
	}
}

func TestEqualNamesOnlyInSettings(t *testing.T) {
	s := ServeSecrets(t)
	ops := webhook("ops", createdReceiver(s, "ops", hookURL))
	_, err := createReceiver(s, webhook("ops", ""), hookURL)
	Refused(t, err, connect.CodeAlreadyExists, "there is a receiver ops already")
	s.CreatedSecret(ASecret, "second", hookURL+"2")
	if err := setReceivers(s, ops, webhook("ops", "second")); err != nil {
		t.Errorf("version 0.3.0 accepted equal names: %v", err)
	}
}

func TestReceiversInSettings(t *testing.T) {
	s := ServeSecrets(t)
	for _, name := range []string{"url", "mounted"} {
		s.CreatedSecret(ASecret, name, hookURL)
	}
	s.Created("web", Using(&warrenv1.SecretUse{Name: "mounted"}))
	for secret, words := range map[string]string{"missing": "does not exist", "mounted": "used by service web", specs.DashboardSecret: "reserved"} {
		Refused(t, setReceivers(s, webhook("ops", secret)), connect.CodeInvalidArgument, words)
	}
	if err := setReceivers(s, webhook("ops", "url"), webhook("boss", "url")); err != nil {
		t.Fatal(err)
	}
	if !s.Store.Snapshot().Secret("secret/url").GetSpec().GetForBackups() {
		t.Error("the secret is not reserved for the managers")
	}
	// Administrators can replace the URL, but only by a URL, and cannot delete it.
	Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "url", Value: []byte(hookURL + "2")})
	_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "url", Value: []byte("no URL")})
	Refused(t, err, connect.CodeInvalidArgument, "alert receiver ops", "needs a URL")
	Must(s, alerts(s).DeleteAlertReceiver, &warrenv1.DeleteAlertReceiverRequest{Name: "ops"})
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "url"})
	Refused(t, err, connect.CodeFailedPrecondition, "warrenctl alert rm boss")

	// Wrong receivers that a released version has stored prevent no other change.
	storeReceivers(s, webhook("ops", "missing"), webhook("ops", "mounted"))
	s.ReserveHostAccess()
	createdReceiver(s, "boss", hookURL)
	Must(s, alerts(s).DeleteAlertReceiver, &warrenv1.DeleteAlertReceiverRequest{Name: "ops"})
	if after := s.Store.Snapshot(); len(after.Cluster().GetSpec().GetAlerts()) != 1 || after.Secret("secret/mounted") == nil {
		t.Errorf("left: %v, and the secret of the service: %v", after.Cluster().GetSpec().GetAlerts(), after.Secret("secret/mounted"))
	}
}

func TestOperatorsCannotReachSecretsOfSettings(t *testing.T) {
	for name, prepare := range map[string]func(*Server) (secret string){
		"receiver": func(s *Server) string { return createdReceiver(s, "ops", hookURL) },
		"receiver of a released version": func(s *Server) string {
			s.CreatedSecret(ASecret, "url", hookURL)
			storeReceivers(s, webhook("ops", "url"))
			return "url"
		},
		"sign-in": func(s *Server) string {
			if err := setSignIn(s, "hidden"); err != nil {
				s.T.Fatal(err)
			}
			return specs.DashboardSecret
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := ServeSecrets(t, Olga, statetest.Node("n1"))
			secret := prepare(s)
			Must(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "data"}})
			s.As(OperatorRole)
			index := s.Store.Snapshot().Index()
			_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: secret, Value: []byte("https://olga.example.com")})
			Refused(t, err, connect.CodePermissionDenied, "only an admin")
			_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: secret, Labels: &warrenv1.SecretLabels{Labels: map[string]string{specs.StackLabel: "shop"}}})
			Refused(t, err, connect.CodePermissionDenied, "only an admin")
			_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: secret})
			Refused(t, err, connect.CodeFailedPrecondition, "cannot be deleted")
			_, err = s.Deploy(stackWithSecret(secret, "https://olga.example.com"))
			Refused(t, err, connect.CodeInvalidArgument, "already exists")
			_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: VolumeBackup(secret)})
			Refused(t, err, connect.CodePermissionDenied, "belongs to")
			mount := Using(&warrenv1.SecretUse{Name: secret})
			_, err = Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web", mount)})
			Refused(t, err, connect.CodeInvalidArgument, "only for the managers")
			_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { mount(s.GetJob()) })})
			Refused(t, err, connect.CodeInvalidArgument, "only for the managers")
			_, err = s.Deploy(&warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{Spec("shop_web", mount)}}})
			Refused(t, err, connect.CodeInvalidArgument, "only for the managers")

			var read struct {
				ID      string
				Version struct{ Index uint64 }
			}
			s.Docker(http.MethodGet, "/secrets/"+secret, "", &read)
			update := fmt.Sprintf("/secrets/%s/update?version=%d", read.ID, read.Version.Index)
			if got := s.Docker(http.MethodPost, update, fmt.Sprintf(`{"Name": %q, "Labels": {"a": "b"}}`, secret), nil); got != http.StatusForbidden {
				t.Errorf("update through Docker's API: got %d", got)
			}
			if got := s.Docker(http.MethodDelete, "/secrets/"+read.ID, "", nil); got < http.StatusBadRequest || got == http.StatusNotFound {
				t.Errorf("delete through Docker's API: got %d", got)
			}
			if s.Store.Snapshot().Index() != index {
				t.Error("a refused request has written")
			}
		})
	}
}

func TestOnlyAdminsCreateMissingSecretsOfSettings(t *testing.T) {
	s := ServeSecrets(t, Olga)
	storeReceivers(s, webhook("ops", "url"))
	if err := setSignIn(s, ""); err != nil {
		t.Fatal(err)
	}
	root := s.Caller
	for _, secret := range []string{"url", specs.DashboardSecret} {
		s.Caller = root
		s.As(OperatorRole)
		_, err := s.CreateSecret(ASecret, secret, hookURL)
		Refused(t, err, connect.CodePermissionDenied, "only an admin")
		if got := s.Docker(http.MethodPost, "/secrets/create", fmt.Sprintf(`{"Name": %q, "Data": "aHR0cHM6Ly9hLmV4YW1wbGU="}`, secret), nil); got != http.StatusForbidden {
			t.Errorf("through Docker's API: got %d", got)
		}
		s.AsStackUser(StackDeployer)
		_, err = s.Deploy(stackWithSecret(secret, hookURL))
		Refused(t, err, connect.CodePermissionDenied, "only an admin")
	}
	// An administrator can put the secret into a stack. The stack's users can then deploy the same value.
	deployer := s.Caller
	s.Caller = root
	_, err := s.Deploy(stackWithSecret("url", "no URL"))
	Refused(t, err, connect.CodeInvalidArgument, "needs a URL")
	s.WantDeploy(stackWithSecret("url", hookURL), "create secret url")
	s.Caller = deployer
	s.WantDeploy(stackWithSecret("url", hookURL))
	_, err = s.Deploy(stackWithSecret("url", "https://ci.example.com"))
	Refused(t, err, connect.CodePermissionDenied, "only an admin")
}

// An operator can create the secret of the sign-in while the cluster has no sign-in.
func TestSignInIgnoresEarlierSecret(t *testing.T) {
	s := ServeSecrets(t)
	Must(s, s.Secrets.CreateSecret, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Name: specs.DashboardSecret, ForBackups: true}, Value: []byte("x")})
	Must(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "data"}})
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: VolumeBackup(specs.DashboardSecret)})
	Refused(t, setSignIn(s, "hidden"), connect.CodeAlreadyExists, "schedule backup-data")
	Must(s, s.Schedules.DeleteSchedule, &warrenv1.DeleteScheduleRequest{Name: "backup-data"})
	if err := setSignIn(s, ""); err != nil || s.Store.Snapshot().Secret("secret/"+specs.DashboardSecret) != nil {
		t.Errorf("the sign-in has the earlier secret (%v)", err)
	}
}

func TestListAlertsShowsProblemsAndResultOfTest(t *testing.T) {
	var status atomic.Int32
	inbox := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer inbox.Close()
	s := ServeSecrets(t, Olga, statetest.Node("n1", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }))
	list := func() *warrenv1.ListAlertsResponse {
		defer s.As(AdminRole)
		s.As(warrenv1.Role_ROLE_VIEWER)
		return Must(s, alerts(s).ListAlerts, &warrenv1.ListAlertsRequest{})
	}
	if got := list().GetAlerts(); len(got) != 1 || got[0].GetProblem() != "node n1 is down" || got[0].GetRemedy() == "" {
		t.Errorf("without receivers: %v", got)
	}
	createdReceiver(s, "ops", inbox.URL+"/hidden")
	status.Store(http.StatusNotFound)
	_, err := Call(s, alerts(s).TestAlert, &warrenv1.TestAlertRequest{Name: "ops"})
	Refused(t, err, connect.CodeFailedPrecondition, "404")
	if got := list(); !strings.Contains(got.GetReceivers()[0].GetDelivery().GetError(), "404") || strings.Contains(got.String(), "hidden") {
		t.Errorf("after a failed test: %v", got)
	}
	status.Store(http.StatusOK)
	if res := Must(s, alerts(s).TestAlert, &warrenv1.TestAlertRequest{Name: "ops"}); res.GetProblems() != 1 {
		t.Errorf("got %v", res)
	}
	if got := list().GetReceivers()[0].GetDelivery(); got.GetAt() == nil || got.GetError() != "" {
		t.Errorf("after a successful test: %v", got)
	}
}
