package access

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/packaging/document"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const securityPage = "../../docs/security.md"

var update = flag.Bool("update", false, "write the table of roles in docs/security.md")

// tableRoles are the columns of the table.
var tableRoles = []warrenv1.Role{viewer, operator, admin, warrenv1.Role_ROLE_STACK_OPERATOR, warrenv1.Role_ROLE_STACK_DEPLOYER}

// tableRow is an action, with the names of its calls, separated by spaces.
type tableRow struct{ action, calls string }

var tableRows = []tableRow{
	{"list services and jobs, with their settings and revisions", "ListServices GetService ListRevisions WatchService"},
	{"create services and jobs", "CreateService"},
	{"update, scale, roll back and remove services and jobs",
		"UpdateService ScaleService DeleteService RollBackService PauseRollout ResumeRollout PromoteRollout " +
			"RebalanceService RerunJob StopJob"},
	{"list tasks, read logs, ask `why`", "ListTasks GetTask StreamLogs Explain"},
	{"run commands in tasks, attach, copy files, forward ports",
		"ExecTask AttachTask CopyFromTask CopyToTask ForwardPort"},
	{"ask for dry runs of the changes that the role may make", "DryRun"},
	{"list stacks", "ListStacks"},
	{"read a stack and its history", "GetStack ListStackDeploys WatchStack"},
	{"deploy and roll back stacks", "DeployStack UploadStackValue RollBackStack"},
	{"remove stacks", "DeleteStack"},
	{"list schedules", "ListSchedules GetSchedule"},
	{"change and run schedules", "UpdateSchedule RunSchedule"},
	{"create and remove schedules", "CreateSchedule DeleteSchedule"},
	{"list secrets and registry logins without their values, read configs", "ListSecrets GetSecret ReadConfig"},
	{"replace the values of secrets and configs", "UpdateSecret"},
	{"create and remove secrets, configs and registry logins", "CreateSecret DeleteSecret"},
	{"list and download pushed images", "ListImages GetImage CheckBlobs ReadBlob"},
	{"push and remove images", "GetUpload UploadBlob PushManifest DeleteImage"},
	{"list newer images", "ListNewerImages"},
	{"look up images in registries, prune images on nodes", "ResolveImage PruneImages"},
	{"list volumes, networks and routes, check the network",
		"ListVolumes GetVolume ListNetworks GetNetwork CheckNetwork ListRoutes"},
	{"create, back up, restore, move and remove volumes",
		"CreateVolume AdoptVolume DeleteVolume PruneVolumes BackUpVolume RestoreVolume RestoreLatestBackup MoveVolume"},
	{"create and remove networks", "CreateNetwork DeleteNetwork"},
	{"move routes, renew their certificates", "MoveRoute RenewCertificate"},
	{"see nodes, usage, events, the dashboard and the cluster's settings",
		"ListNodes GetNode GetNodePeers WatchUsage GetDiskUsage WatchEvents WatchOverview GetCluster ListAlerts"},
	{"read the public certificates of the CAs", "WatchTrust GetInternalCA"},
	{"read the version, renew the own certificate", "GetVersion Renew"},
	{"change, drain, upgrade and remove nodes, remove managers",
		"UpdateNode MarkIngressNodes RevokeNodes DeleteNode UpgradeNode DeleteManager"},
	{"change the cluster's settings, quotas and alerts, back up the cluster",
		"UpdateCluster BackupCluster CreateAlertReceiver UpdateAlertReceiver DeleteAlertReceiver TestAlert"},
	{"read the unlock key and join tokens, replace the CAs",
		"GetUnlockKey RotateCA GetJoinToken CreateJoinToken RotateInternalCA"},
	{"list, create and remove users", "CreateUser ListUsers DeleteUser"},
}

func TestRolesTableInSecurityPage(t *testing.T) {
	table, err := rolesTable(tableRows, userCalls(t))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(securityPage)
	if err != nil {
		t.Fatal(err)
	}
	want, err := document.Fill(string(text), "roles", table)
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		err = os.WriteFile(securityPage, []byte(want), 0o644)
	}
	if err != nil || !*update && string(text) != want {
		t.Errorf("the table of roles in docs/security.md is stale: run `make generate` (%v)", err)
	}
}

func TestRolesTableRefusesWrongRows(t *testing.T) {
	calls := map[string][]warrenv1.Role{"WatchTrust": {viewer, admin}, "GetUnlockKey": {admin}}
	for want, rows := range map[string][]tableRow{
		"have different rights": {{"CA and unlock key", "WatchTrust GetUnlockKey"}},
		"has no row":            {{"CA", "WatchTrust"}},
		"is in an earlier row":  {{"CA", "WatchTrust"}, {"key", "GetUnlockKey"}, {"CA again", "WatchTrust"}},
	} {
		if _, err := rolesTable(rows, calls); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", rows, err, want)
		}
	}
}

// userCalls returns the roles of each call that users can make from other machines, by the name of
// the call.
func userCalls(t *testing.T) map[string][]warrenv1.Role {
	t.Helper()
	calls := map[string][]warrenv1.Role{}
	for method := range Methods() {
		declared, name := Declared(method), string(method.Name())
		roles := slices.DeleteFunc(slices.Clone(tableRoles), func(r warrenv1.Role) bool { return !slices.Contains(declared.GetRoles(), r) })
		if declared.GetLocal() || len(roles) == 0 {
			continue
		}
		if calls[name] != nil {
			t.Fatalf("two services have a call %s", name)
		}
		calls[name] = roles
	}
	return calls
}

// rolesTable returns what each role may do, as a Markdown table. It fails unless each call is in
// exactly one row, and all calls of a row have the same roles.
func rolesTable(rows []tableRow, calls map[string][]warrenv1.Role) (string, error) {
	var b strings.Builder
	var wrong error
	left := maps.Clone(calls)
	b.WriteString("| | viewer | operator | admin | operator of a stack | deployer of a stack |\n| --- | --- | --- | --- | --- | --- |\n")
	for _, row := range rows {
		names := strings.Fields(row.calls)
		roles := calls[names[0]]
		for _, name := range names {
			if left[name] == nil {
				wrong = errors.Join(wrong, fmt.Errorf("%s is no call of users, or is in an earlier row", name))
			} else if !slices.Equal(left[name], roles) {
				wrong = errors.Join(wrong, fmt.Errorf("%s and %s have different rights: split the row %q", names[0], name, row.action))
			}
			delete(left, name)
		}
		b.WriteString("| " + row.action)
		for _, role := range tableRoles {
			b.WriteString(" |")
			if slices.Contains(roles, role) {
				b.WriteString(" yes")
			}
		}
		b.WriteString(" |\n")
	}
	for _, name := range slices.Sorted(maps.Keys(left)) {
		wrong = errors.Join(wrong, fmt.Errorf("%s has no row: add it to tableRows", name))
	}
	return b.String(), wrong
}
