package composefile

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// container converts the keys that services and the steps of pre_start have in common. For a step,
// `service` is nil.
func (e *export) container(c *warrenv1.ContainerSpec, service *warrenv1.ServiceSpec, to *yaml.Node) {
	delete(c.GetLabels(), specs.StackLabel)
	programKeys.move(c, to)
	environment(&c.Env, to)
	containerKeys.move(c, to)
	for _, h := range c.GetHosts() {
		add(to, "extra_hosts", h.GetName()+"="+h.GetAddress())
	}
	for _, d := range c.GetDevices() {
		add(to, "devices", strings.TrimSuffix(d.GetSource()+":"+specs.DeviceTarget(d)+":"+d.GetPermissions(), ":"))
	}
	for _, u := range c.GetUlimits() {
		limit := mapping()
		set(limit, "soft", u.GetSoft())
		set(limit, "hard", u.GetHard())
		pair(at(to, "ulimits"), u.GetName(), limit)
	}
	if c.GetNoNewPrivileges() {
		add(to, "security_opt", "no-new-privileges")
	}
	if c.GetSeccomp() != 0 {
		add(to, "security_opt", "seccomp="+texts.Enum(c.GetSeccomp()))
	}
	if c.GetHostCgroups() {
		set(to, "cgroup", "host")
	}
	if c.Umask != nil {
		set(to, "umask", fmt.Sprintf("%04o", c.GetUmask()))
	}
	c.HostCgroups, c.Umask = false, nil
	c.Hosts, c.Devices, c.Ulimits, c.NoNewPrivileges, c.Seccomp = nil, nil, nil, false, 0
	for _, m := range c.GetMounts() {
		e.mount(m, specs.BackupMethod(service, m), to)
	}
	c.Secrets = slices.DeleteFunc(c.GetSecrets(), func(u *warrenv1.SecretUse) bool { return u.GetKind() == specs.FilesKind })
	for _, u := range c.GetSecrets() {
		e.secret(u, to)
	}
}

func environment(variables *[]string, to *yaml.Node) {
	for _, variable := range *variables {
		name, value, _ := strings.Cut(variable, "=")
		pair(at(to, "environment"), name, value)
	}
	*variables = nil
}

func (e *export) mount(m *warrenv1.Mount, backup warrenv1.BackupMethod, to *yaml.Node) {
	if m.GetType() == warrenv1.MountType_MOUNT_TYPE_TMPFS {
		options := m.GetTmpfsOptions()
		if m.GetTmpfsSizeBytes() != 0 {
			options = append(options, "size="+Size(m.GetTmpfsSizeBytes()))
		}
		if m.GetTmpfsMode() != 0 {
			options = append(options, fmt.Sprintf("mode=%o", m.GetTmpfsMode()))
		}
		if m.GetReadOnly() {
			options = append(options, "ro")
		}
		add(to, "tmpfs", strings.TrimSuffix(m.GetTarget()+":"+strings.Join(options, ","), ":"))
		proto.Reset(m)
		return
	}
	if m.GetPath() != "" { // a deploy has replaced this bind mount
		m.Type, m.Source, m.Path, m.Volume = warrenv1.MountType_MOUNT_TYPE_BIND, m.GetPath(), "", nil
	}
	if specs.IsNamedVolume(m) {
		_, declared := e.keys[object{"volumes", m.GetSource()}]
		if v := m.GetVolume(); len(v.GetOptions()) > 0 && !declared {
			keys{"options driver_opts"}.move(v, e.declare("volumes", m.GetSource(), nil))
		} else if v != nil {
			v.Options = nil // the same as in the declaration
		}
		m.Source = e.refer("volumes", m.GetSource())
	}
	switch backup {
	case warrenv1.BackupMethod_BACKUP_METHOD_COMMAND:
		add(to, "x-warren.backup-volumes", m.GetSource())
	case warrenv1.BackupMethod_BACKUP_METHOD_FILES, warrenv1.BackupMethod_BACKUP_METHOD_NONE:
		long := mountKeys.move(m, mapping())
		set(long, "x-warren.backup", texts.Enum(backup))
		add(to, "volumes", long)
		return
	}
	if proto.Size(m.GetVolume()) > 0 || m.GetSource() == "" || strings.Contains(m.GetSource()+m.GetTarget(), ":") {
		add(to, "volumes", mountKeys.move(m, mapping()))
		return
	}
	text := m.GetSource() + ":" + m.GetTarget()
	if m.GetReadOnly() {
		text += ":ro"
	}
	add(to, "volumes", text)
	m.Type, m.Source, m.Target, m.ReadOnly = 0, "", "", false
}

// secret converts the use of a secret or config. The version is a comment, unless the user has chosen it.
func (e *export) secret(u *warrenv1.SecretUse, to *yaml.Node) {
	var options [][2]string
	option := func(key, value string) {
		if value != "" && value != "0" {
			options = append(options, [2]string{key, value})
		}
	}
	option("uid", strconv.Itoa(int(u.GetUid())))
	option("gid", strconv.Itoa(int(u.GetGid())))
	option("mode", fmt.Sprintf("%#o", u.GetMode()))
	comment := ""
	if u.GetVersion() != 0 && !u.GetPinned() {
		comment = fmt.Sprintf("# version %d", u.GetVersion())
	}
	if u.GetEnv() == "" && u.GetOnChange() == 0 && !u.GetPinned() {
		u.Name = e.refer(section(u.GetKind()), u.GetName())
		use := node(u.GetName())
		use.LineComment = comment
		if len(options) > 0 || cmp.Or(u.GetTarget(), u.GetName()) != u.GetName() {
			use = secretKeys.move(u, mapping())
			at(use, "source").LineComment = comment
			for _, o := range options {
				set(use, o[0], o[1])
			}
		}
		add(to, section(u.GetKind()), use)
		proto.Reset(u)
		return
	}
	// Only the flags --secret and --config have these options.
	option("target", u.GetTarget())
	option("env", u.GetEnv())
	if u.GetOnChange() != 0 {
		option("on-change", strings.TrimSuffix(texts.Enum(u.GetOnChange())+":"+u.GetSignal(), ":"))
	}
	if u.GetPinned() {
		option("version", strconv.FormatUint(u.GetVersion(), 10))
	}
	parts := []string{"source=" + u.GetName()}
	for _, o := range options {
		parts = append(parts, o[0]+"="+o[1])
	}
	use := node(strings.Join(parts, ","))
	use.LineComment = comment
	add(to, "x-warren."+specs.SecretKindName(u.GetKind()), use)
	proto.Reset(u)
}

// filesToSteps moves the mounts and secrets that only one step of pre_start has to this step.
func filesToSteps(task *warrenv1.TaskSpec) {
	c := task.GetContainer()
	step := func(number uint32) *warrenv1.ContainerSpec {
		if number == 0 || int(number) > len(task.GetPreStart()) {
			return nil
		}
		s := task.GetPreStart()[number-1]
		s.Container = cmp.Or(s.GetContainer(), &warrenv1.ContainerSpec{})
		return s.GetContainer()
	}
	c.Mounts = slices.DeleteFunc(c.GetMounts(), func(m *warrenv1.Mount) bool {
		to := step(m.GetStep())
		if to != nil {
			m.Step, to.Mounts = 0, append(to.Mounts, m)
		}
		return to != nil
	})
	c.Secrets = slices.DeleteFunc(c.GetSecrets(), func(u *warrenv1.SecretUse) bool {
		to := step(u.GetStep())
		if to != nil {
			to.Secrets = append(to.Secrets, u)
		}
		return to != nil
	})
}

func (e *export) hooks(task *warrenv1.TaskSpec, to *yaml.Node) {
	for _, s := range task.GetPreStart() {
		step := mapping()
		if s.GetContainer() != nil {
			e.container(s.GetContainer(), nil, step)
		}
		add(to, "pre_start", stepKeys.move(s, step))
	}
	commands := func(key string, hooks []*warrenv1.Hook) {
		for _, h := range hooks {
			hook := hookKeys.move(h, mapping())
			environment(&h.Env, hook)
			add(to, key, hook)
		}
	}
	commands("post_start", task.GetPostStart())
	commands("pre_stop", task.GetPreStop())
}
