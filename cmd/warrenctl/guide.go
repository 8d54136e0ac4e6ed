package main

import "github.com/cuemby/warren/internal/ctl/command/help"

// guide arranges the commands and flags in the help. The tests in help_test.go check that it names
// each command, that all its names exist, and that the overview and each -h fit a screen.
var guide = &help.Guide{
	Intro: []string{
		"First step: `sudo warrenctl cluster create` makes this machine a cluster.",
		"`warrenctl help getting-started` continues with your first website.",
	},
	Groups: []help.Group{
		{Title: "Deploy", Commands: [][2]string{
			{"stack", "Deploy Compose files, and back up their data"},
			{"service", "Scale, update and roll back sets of containers"},
			{"job", "Run programs that end when their work is done"},
			{"schedule", "Start jobs at certain times, as cron does"},
			{"run", "Run a temporary container, and attach to it"},
			{"image", "Push images to the cluster, and find newer images"},
		}},
		{Title: "Look", Commands: [][2]string{
			{"why", "Explain why something does not work, and what helps"},
			{"logs", "Show the logs of a service, job or container"},
			{"dashboard", "Open the dashboard in the browser"},
			{"task", "List tasks: the single containers of services"},
			{"top", "Show the usage of CPU, memory and network"},
			{"history", "Show what happened last night, and who changed what"},
			{"events", "List or follow each single event"},
			{"system", "Show the cluster's status and disk usage"},
			{"alert", "Send alerts about problems to chat or email"},
			{"exec", "Run a command or a shell in a container"},
			{"attach", "Connect to the input and output of a container"},
			{"cp", "Copy files from or to a container"},
			{"port-forward", "Forward a local port to a container"},
			{"debug", "Start tools beside a container; prepare a bug report"},
			{"version", "Show the versions of Warren's programs"},
		}},
		{Title: "Data", Commands: [][2]string{
			{"volume", "Create, back up, move and mirror volumes"},
			{"secret", "Store passwords and keys for containers"},
			{"config", "Store configuration files for containers"},
		}},
		{Title: "Network", Commands: [][2]string{
			{"route", "Show websites and their HTTPS certificates"},
			{"network", "Choose which services can connect to each other"},
			{"address", "Manage IP addresses that move if a machine fails"},
		}},
		{Title: "Machines", Commands: [][2]string{
			{"cluster", "Create, check, upgrade and back up the cluster"},
			{"machine", "Add and remove machines over SSH"},
			{"node", "List, label and drain machines that run containers"},
			{"manager", "List and remove machines that control the cluster"},
		}},
		{Title: "Access", Commands: [][2]string{
			{"context", "Choose the cluster that warrenctl connects to"},
			{"user", "Manage users and their roles"},
			{"registry", "Store logins for private image registries"},
		}},
		{Title: "Help", Commands: [][2]string{
			{"help", "Read or search the manual"},
			{"completion", "Print a script for Tab completion in your shell"},
		}},
	},
	Outro: []string{
		"After a command, -h shows examples and the usual flags. --help shows all flags,",
		"including those that select the cluster: --context, --host and --socket.",
		"Exit codes: 0 success, 1 failure, 2 wrong usage, 130 interrupted.",
	},
	Topics: topics,
	Usual:  usualFlags,
}

var topics = map[string]string{
	"stack": "stacks", "stack import": "from-swarm", "stack quota": "users", "stack rollback": "updates",
	"stack backup": "backups", "stack restore": "backups", "stack copy": "copies", "stack follow": "git", "stack encrypt": "git",
	"service": "services", "service logs": "containers", "service exec": "containers",
	"service update": "updates", "service rollback": "updates", "service history": "updates",
	"service diff": "updates", "service pause": "updates", "service resume": "updates",
	"service abort": "updates", "service promote": "updates", "service accept": "updates",
	"job": "jobs", "schedule": "jobs", "run": "containers",
	"image": "images", "image outdated": "automation",

	"why": "troubleshooting", "debug": "troubleshooting", "debug task": "containers",
	"logs": "containers", "exec": "containers", "attach": "containers", "cp": "containers",
	"port-forward": "containers", "task": "services", "task logs": "containers", "task exec": "containers",
	"dashboard": "monitoring", "top": "monitoring", "events": "what-happened", "history": "what-happened", "alert": "alerts",
	"system": "machines", "system info": "troubleshooting", "version": "upgrades",

	"volume": "volumes", "volume backup": "backup-files", "volume restore": "backups",
	"volume mirror": "mirrored-volumes", "volume accept": "mirrored-volumes",
	"volume repair": "mirrored-volumes", "stack mirror": "mirrored-volumes",
	"secret": "secrets", "config": "secrets",

	"route": "web", "network": "networking", "address": "floating-addresses",

	"cluster": "installation", "cluster check": "failures", "cluster upgrade": "upgrades",
	"cluster join": "machines", "cluster join-token": "machines", "cluster leave": "machines",
	"cluster backup": "backup-files", "cluster restore": "backup-files", "cluster recover": "managers",
	"cluster ca": "security", "cluster unlock": "security", "cluster unlock-key": "security",
	"machine": "machines", "node": "machines", "node revoke": "security", "node rotate-key": "security",
	"manager": "managers",

	"context": "scripting", "user": "users", "registry": "images", "completion": "scripting",
}

var usualFlags = map[string]string{
	"service create": "name replicas env env-file publish route network volume secret constraint limit-memory " +
		"health-http detach",
	"service update": "image replicas env-add env-rm publish-add route-add secret-add volume-add constraint-add " +
		"limit-memory force dry-run detach",
	"job run": "name wait env env-file network volume secret entrypoint user constraint replicas retries timeout",
	"run":     "rm tty stdin detach name env env-file network volume secret entrypoint user workdir node",
	"schedule create": "cron timezone overlap env env-file network volume secret constraint retries timeout " +
		"dry-run",
	"schedule update": "cron timezone overlap image args env-add env-rm secret-add volume-add retries timeout dry-run",
	"stack deploy": "compose-file env-file profile build with-registry-auth dry-run prune atomic folder output " +
		"detach quiet timeout",
	"stack backup":   "schedule to passphrase-file s3-endpoint s3-credentials-file max-pause keep-within rehearse dry-run",
	"stack follow":   "branch path compose-file prune token-file now approve pause resume stop dry-run yes",
	"stack copy":     "at no-data replace expires route outbound dry-run",
	"stack restore":  "at backup data-only dry-run yes node from passphrase-file s3-endpoint s3-credentials-file",
	"volume restore": "at backup path output latest replace stop node passphrase-file",
	"volume backup":  "stop node encrypt passphrase-file schedule timezone to keep s3-endpoint s3-credentials-file",
	"alert create": "slack-url-file teams-url-file ntfy-url-file pagerduty-key-file webhook email smtp smtp-user " +
		"smtp-password-file from only-named",
	"cluster init":   "name advertise-addr listen-addr acme-email node-range vip-range ipv6-range autolock",
	"cluster create": "name managers witness ingress mirror address user acme-email packages dry-run",
	"cluster update": "name acme-email dashboard-host trusted-proxies error-page node-grace task-history host-access " +
		"autolock packages dry-run",
	"cluster backup save": "encrypt passphrase-file schedule timezone to keep s3-endpoint s3-credentials-file",
}
