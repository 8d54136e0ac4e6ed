package access

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckCommand returns an error if a user's role may not run a command of warrenctl, such as
// "volume rm". Only the managers enforce rights. But the first call that they refuse often needs a
// lower role than the whole command: "cluster update" begins by reading the settings.
func CheckCommand(who caller.Caller, command string) error {
	roles := RolesFor(command)
	if !pki.IsUser(who.Role) || roles == nil || slices.Contains(roles, who.Role) {
		return nil
	}
	return errors.New(missingRole(who, quote(command), roles))
}

// RolesFor returns the roles of users that may run a command. It returns nil if the command is unknown,
// or needs no role.
func RolesFor(command string) []warrenv1.Role { return commandRoles()[command] }

var commandRoles = sync.OnceValue(func() map[string][]warrenv1.Role {
	all := map[string][]warrenv1.Role{}
	for method := range Methods() {
		allowed := Declared(method).GetRoles()
		refused := func(r warrenv1.Role) bool { return !pki.IsUser(r) || !slices.Contains(allowed, r) }
		for _, command := range commands[string(method.Name())] {
			if all[command] == nil {
				all[command] = slices.Clone(allowed)
			}
			all[command] = slices.DeleteFunc(all[command], refused)
		}
	}
	return all
})

// callName returns how a refusal names an RPC: by its command, or by its path if only machines call it.
func callName(procedure string) string {
	if names := commands[path.Base(procedure)]; len(names) > 0 {
		return quote(names[0])
	}
	return procedure
}

// quote uses no backticks, because they mark commands that the reader should run.
func quote(command string) string { return fmt.Sprintf("%q", "warrenctl "+command) }

// commands lists the commands of warrenctl by the names of the RPCs that decide who may run them. The
// first command of an RPC names it in refusals. A flag is listed if it needs other roles than its
// command.
var commands = map[string][]string{
	"AcceptRollback":      {"service accept"},
	"AcceptVolumeCopy":    {"volume accept"},
	"AddAddress":          {"address add"},
	"AdoptVolume":         {"volume adopt"},
	"AttachTask":          {"attach"},
	"BackUpStack":         {"stack backup"},
	"BackUpVolume":        {"volume backup"},
	"BackupCluster":       {"cluster backup save"},
	"CheckBlobs":          {"image push"},
	"CheckCluster":        {"cluster check"},
	"CheckNetwork":        {"network check"},
	"CopyFromBackup":      {"volume restore --output"},
	"CopyFromTask":        {"cp"},
	"CopyStack":           {"stack copy"},
	"CopyToTask":          {"cp"},
	"CreateAlertReceiver": {"alert create"},
	"CreateJoinToken":     {"cluster join-token", "machine add"},
	"CreateNetwork":       {"network create"},
	"CreateSchedule":      {"schedule create"},
	"CreateSecret": {
		"secret create", "config create", "registry login", "stack deploy --with-registry-auth",
		"service update --with-registry-auth", "schedule update --with-registry-auth",
	},
	"CreateService":       {"service create", "job run", "run"},
	"CreateUser":          {"user create"},
	"CreateVolume":        {"volume create"},
	"DeleteAddress":       {"address rm"},
	"DeleteAlertReceiver": {"alert rm"},
	"DeleteImage":         {"image rm"},
	"DeleteManager":       {"manager rm"},
	"DeleteNetwork":       {"network rm"},
	"DeleteNode":          {"node rm", "machine rm"},
	"DeleteSchedule":      {"schedule rm"},
	"DeleteSecret":        {"secret rm", "config rm", "registry logout"},
	"DeleteService":       {"service rm", "job rm"},
	"DeleteStack":         {"stack rm"},
	"DeleteUser":          {"user rm"},
	"DeleteVolume":        {"volume rm"},
	"DeployStack":         {"stack deploy"},
	"ExecTask":            {"exec", "service exec", "task exec", "debug task"},
	"Explain":             {"why", "why service", "why task", "why schedule", "why stack", "why volume"},
	"FollowStack":         {"stack follow URL"},
	"ForwardPort":         {"port-forward"},
	"GetAddress":          {"address inspect", "address describe", "why address"},
	"GetAgent":            {"cluster join"},
	"GetCluster":          {"cluster info", "system info", "manager ls", "alert ls", "why manager"},
	"GetDiskUsage":        {"system df"},
	"GetFigures":          {"top --since"},
	"GetImage":            {"image inspect", "image describe"},
	"GetInternalCA":       {"route ca show"},
	"GetJoinToken":        {"cluster join-token"},
	"GetManager":          {"cluster join"},
	"GetNetwork":          {"network inspect", "network describe"},
	"GetNode":             {"node inspect", "node ps", "why node"},
	"GetNodePeers":        {"node describe"},
	"GetSchedule":         {"schedule inspect", "schedule describe", "schedule history"},
	"GetSecret":           {"secret inspect", "secret describe", "config inspect", "config describe"},
	"GetService":          {"service inspect", "service describe", "job inspect", "job describe"},
	"GetStack":            {"stack services"},
	"GetStackKeys":        {"stack encrypt", "stack follow"},
	"GetTask":             {"task inspect", "task describe"},
	"GetUnlockKey":        {"cluster unlock-key"},
	"GetUpload":           {"image push"},
	"GetVolume":           {"volume inspect", "volume describe"},
	"InitCluster":         {"cluster init"},
	"JoinCluster":         {"cluster join"},
	"JoinManager":         {"cluster join"},
	"LeaveCluster":        {"cluster leave"},
	"LeaveManager":        {"cluster leave"},
	"ListAddresses":       {"address ls"},
	"ListAlerts":          {"alert problems"},
	"ListHistory":         {"history"},
	"ListImages":          {"image ls"},
	"ListNetworks":        {"network ls"},
	"ListNewerImages":     {"image outdated"},
	"ListNodes":           {"node ls"},
	"ListRevisions":       {"service history", "service diff"},
	"ListRoutes":          {"route ls", "route describe"},
	"ListSchedules":       {"schedule ls"},
	"ListSecrets":         {"secret ls", "config ls", "registry ls"},
	"ListServices":        {"service ls", "job ls"},
	"ListStackBackups":    {"stack backup ls"},
	"ListStackDeploys":    {"stack history", "stack diff"},
	"ListStacks":          {"stack ls", "stack quota"},
	"ListTasks":           {"task ls", "service ps", "job ps", "stack ps"},
	"ListUsers":           {"user ls"},
	"ListVolumes":         {"volume ls"},
	"MarkIngressNodes":    {"node update"},
	"MirrorStack":         {"stack mirror"},
	"PauseFollowing":      {"stack follow --pause", "stack follow --resume"},
	"RepairVolume":        {"volume repair"},
	"MirrorVolume":        {"volume mirror"},
	"MoveAddress":         {"address move"},
	"MoveRoute":           {"route move"},
	"MoveVolume":          {"volume move"},
	"PauseRollout":        {"service pause"},
	"DryRunStackBackup":   {"stack backup"},
	"PromoteRollout":      {"service promote"},
	"PruneImages":         {"system prune"},
	"PruneVolumes":        {"volume prune"},
	"PushManifest":        {"image push"},
	"ReadConfig":          {"config show"},
	"RebalanceService":    {"service rebalance"},
	"RecoverManager":      {"cluster recover"},
	"RenewCertificate":    {"route renew"},
	"RerunJob":            {"job rerun"},
	"ResolveImage":        {"stack deploy"},
	"RestoreLatestBackup": {"volume restore"},
	"RestoreManager":      {"cluster restore"},
	"RestoreStack":        {"stack restore", "volume restore --at", "volume restore --backup"},
	"RestoreVolume":       {"volume restore"},
	"ResumeRollout":       {"service resume"},
	"RevokeNodes":         {"node revoke"},
	"RollBackService":     {"service rollback", "service abort"},
	"RollBackStack":       {"stack rollback"},
	"RotateCA":            {"cluster ca rotate"},
	"RotateInternalCA":    {"route ca rotate"},
	"RunSchedule":         {"schedule run"},
	"ScaleService":        {"service scale"},
	"SetMaintenance":      {"route maintenance on", "route maintenance off"},
	"StopJob":             {"job stop"},
	"StreamLogs":          {"logs", "service logs", "job logs", "task logs", "stack logs", "schedule logs"},
	"SyncStack":           {"stack follow --now"},
	"TestAlert":           {"alert test"},
	"TestBackupTarget":    {"stack backup --schedule", "stack backup --to"},
	"UnfollowStack":       {"stack follow --stop"},
	"UnlockManager":       {"cluster unlock"},
	"UpdateAddress":       {"address update"},
	"UpdateAlertReceiver": {"alert pause", "alert resume"},
	"UpdateCluster": {
		"cluster update", "stack quota --cpus", "stack quota --memory", "stack quota --tasks",
		"stack quota --image-space", "stack quota --mirrored-space", "stack quota --rm",
	},
	"UpdateNode": {
		"node update", "node drain", "node activate", "node pause",
		"node stop-tasks", "node rotate-key",
	},
	"UpdateSchedule":   {"schedule update", "schedule pause", "schedule resume"},
	"UpdateSecret":     {"secret update", "config update"},
	"UpdateService":    {"service update"},
	"UpgradeNode":      {"cluster upgrade"},
	"UploadBlob":       {"image push"},
	"UploadStackValue": {"stack deploy"},
	"WatchEvents":      {"events"},
	"WatchOverview":    {"dashboard"},
	"WatchService":     {"service ps"},
	"WatchTrust":       {"cluster ca ls", "cluster ca show"},
	"WatchUsage":       {"top"},
}
