package swarm

import (
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cuemby/warren/internal/composefile"
)

// These types are the parts of a Compose file that the package writes.

type composeFile struct {
	Services map[string]*composeService `yaml:"services"`
	Networks map[string]*composeObject  `yaml:"networks,omitempty"`
	Volumes  map[string]*composeObject  `yaml:"volumes,omitempty"`
	Secrets  map[string]*composeObject  `yaml:"secrets,omitempty"`
	Configs  map[string]*composeObject  `yaml:"configs,omitempty"`
}

// composeObject is a network, volume, secret or config.
type composeObject struct {
	Name           string            `yaml:"name,omitempty"`
	External       bool              `yaml:"external,omitempty"`
	DriverOpts     map[string]string `yaml:"driver_opts,omitempty"`
	Labels         map[string]string `yaml:"labels,omitempty"`
	TemplateDriver string            `yaml:"template_driver,omitempty"`
	Content        string            `yaml:"content,omitempty"`
}

type composeService struct {
	Image           string                     `yaml:"image"`
	Entrypoint      []string                   `yaml:"entrypoint,omitempty"`
	Command         []string                   `yaml:"command,omitempty"`
	Environment     map[string]string          `yaml:"environment,omitempty"`
	WorkingDir      string                     `yaml:"working_dir,omitempty"`
	User            string                     `yaml:"user,omitempty"`
	GroupAdd        []string                   `yaml:"group_add,omitempty"`
	Hostname        string                     `yaml:"hostname,omitempty"`
	Init            *bool                      `yaml:"init,omitempty"`
	TTY             bool                       `yaml:"tty,omitempty"`
	StdinOpen       bool                       `yaml:"stdin_open,omitempty"`
	ReadOnly        bool                       `yaml:"read_only,omitempty"`
	Labels          map[string]string          `yaml:"labels,omitempty"`
	NetworkMode     string                     `yaml:"network_mode,omitempty"`
	Networks        map[string]*composeAliases `yaml:"networks,omitempty"`
	Ports           []composePort              `yaml:"ports,omitempty"`
	DNS             []string                   `yaml:"dns,omitempty"`
	DNSSearch       []string                   `yaml:"dns_search,omitempty"`
	DNSOpt          []string                   `yaml:"dns_opt,omitempty"`
	ExtraHosts      []string                   `yaml:"extra_hosts,omitempty"`
	Volumes         []composeMount             `yaml:"volumes,omitempty"`
	Secrets         []composeUse               `yaml:"secrets,omitempty"`
	Configs         []composeUse               `yaml:"configs,omitempty"`
	CapAdd          []string                   `yaml:"cap_add,omitempty"`
	CapDrop         []string                   `yaml:"cap_drop,omitempty"`
	SecurityOpt     []string                   `yaml:"security_opt,omitempty"`
	Sysctls         map[string]string          `yaml:"sysctls,omitempty"`
	Ulimits         map[string]composeUlimit   `yaml:"ulimits,omitempty"`
	MemswapLimit    int64                      `yaml:"memswap_limit,omitempty"`
	StopSignal      string                     `yaml:"stop_signal,omitempty"`
	StopGracePeriod *duration                  `yaml:"stop_grace_period,omitempty"`
	Healthcheck     *composeHealth             `yaml:"healthcheck,omitempty"`
	Logging         *composeLogging            `yaml:"logging,omitempty"`
	Deploy          composeDeploy              `yaml:"deploy"`
	Warren          map[string]uint64          `yaml:"x-warren,omitempty"`
}

type composeAliases struct {
	Aliases []string `yaml:"aliases,omitempty"`
}

type composePort struct {
	Target    uint32 `yaml:"target"`
	Published string `yaml:"published,omitempty"`
	Protocol  string `yaml:"protocol,omitempty"`
	Mode      string `yaml:"mode,omitempty"`
}

type composeMount struct {
	Type     string         `yaml:"type"`
	Source   string         `yaml:"source,omitempty"`
	Target   string         `yaml:"target"`
	ReadOnly bool           `yaml:"read_only,omitempty"`
	Volume   *composeVolume `yaml:"volume,omitempty"`
	Tmpfs    *composeTmpfs  `yaml:"tmpfs,omitempty"`
}

type composeVolume struct {
	NoCopy  bool   `yaml:"nocopy,omitempty"`
	Subpath string `yaml:"subpath,omitempty"`
}

type composeTmpfs struct {
	Size int64  `yaml:"size,omitempty"`
	Mode uint32 `yaml:"mode,omitempty"`
}

// composeUse is the use of a secret or config by a service.
type composeUse struct {
	Source string `yaml:"source"`
	Target string `yaml:"target,omitempty"`
	UID    string `yaml:"uid,omitempty"`
	GID    string `yaml:"gid,omitempty"`
	Mode   string `yaml:"mode,omitempty"`
}

type composeUlimit struct {
	Soft int64 `yaml:"soft"`
	Hard int64 `yaml:"hard"`
}

type composeHealth struct {
	Disable       bool     `yaml:"disable,omitempty"`
	Test          []string `yaml:"test,omitempty"`
	Interval      duration `yaml:"interval,omitempty"`
	Timeout       duration `yaml:"timeout,omitempty"`
	Retries       int      `yaml:"retries,omitempty"`
	StartPeriod   duration `yaml:"start_period,omitempty"`
	StartInterval duration `yaml:"start_interval,omitempty"`
}

type composeLogging struct {
	Driver  string            `yaml:"driver"`
	Options map[string]string `yaml:"options,omitempty"`
}

type composeDeploy struct {
	Mode           string            `yaml:"mode,omitempty"`
	Replicas       *uint64           `yaml:"replicas,omitempty"`
	EndpointMode   string            `yaml:"endpoint_mode,omitempty"`
	Labels         map[string]string `yaml:"labels,omitempty"`
	Placement      *composePlacement `yaml:"placement,omitempty"`
	Resources      *composeResources `yaml:"resources,omitempty"`
	RestartPolicy  *composeRestart   `yaml:"restart_policy,omitempty"`
	UpdateConfig   *composeUpdate    `yaml:"update_config,omitempty"`
	RollbackConfig *composeUpdate    `yaml:"rollback_config,omitempty"`
}

type composePlacement struct {
	Constraints []string            `yaml:"constraints,omitempty"`
	Preferences []map[string]string `yaml:"preferences,omitempty"`
	MaxReplicas uint64              `yaml:"max_replicas_per_node,omitempty"`
}

type composeResources struct {
	Limits       *composeAmount `yaml:"limits,omitempty"`
	Reservations *composeAmount `yaml:"reservations,omitempty"`
}

type composeAmount struct {
	CPUs             string            `yaml:"cpus,omitempty"`
	Memory           string            `yaml:"memory,omitempty"`
	Pids             int64             `yaml:"pids,omitempty"`
	GenericResources []composeResource `yaml:"generic_resources,omitempty"`
}

type composeResource struct {
	Discrete struct {
		Kind  string `yaml:"kind"`
		Value int64  `yaml:"value"`
	} `yaml:"discrete_resource_spec"`
}

type composeRestart struct {
	Condition   string    `yaml:"condition,omitempty"`
	Delay       *duration `yaml:"delay,omitempty"`
	MaxAttempts *uint64   `yaml:"max_attempts,omitempty"`
	Window      *duration `yaml:"window,omitempty"`
}

type composeUpdate struct {
	Parallelism     uint64   `yaml:"parallelism"`
	Delay           duration `yaml:"delay,omitempty"`
	FailureAction   string   `yaml:"failure_action,omitempty"`
	Monitor         duration `yaml:"monitor,omitempty"`
	MaxFailureRatio float64  `yaml:"max_failure_ratio,omitempty"`
	Order           string   `yaml:"order,omitempty"`
}

// duration is a duration that is written in the form 1m30s.
type duration time.Duration

// MarshalYAML implements yaml.Marshaler.
func (d duration) MarshalYAML() (any, error) { return time.Duration(d).String(), nil }

// encode returns the file as YAML, with comments at the start.
func (f *composeFile) encode(comments []string) ([]byte, error) {
	var root yaml.Node
	if err := root.Encode(f); err != nil {
		return nil, err
	}
	return composefile.Encode(&root, comments)
}
