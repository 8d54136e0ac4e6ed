package specflags

import (
	"encoding/csv"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ofKind returns a function that reports whether an element of a service's list of secrets and
// configs is of the given kind.
func ofKind(kind warrenv1.SecretKind) func(protoreflect.Value) bool {
	return func(v protoreflect.Value) bool {
		return ofProgram(v) && specs.SecretKindName(v.Message().Interface().(*warrenv1.SecretUse).GetKind()) == specs.SecretKindName(kind)
	}
}

// parseSecret returns a parser for the name of a secret or a config, or for comma-separated
// KEY=VALUE pairs with Docker's keys.
func parseSecret(kind warrenv1.SecretKind) func(string) (*warrenv1.SecretUse, error) {
	return func(value string) (*warrenv1.SecretUse, error) {
		if !strings.ContainsAny(value, "=,") {
			if value == "" {
				return nil, errors.New("the name is missing")
			}
			return &warrenv1.SecretUse{Kind: kind, Name: value}, nil
		}
		fields, err := csv.NewReader(strings.NewReader(value)).Read()
		if err != nil {
			return nil, errors.New("must be comma-separated KEY=VALUE, such as source=db-password,target=password,mode=0400")
		}
		u := &warrenv1.SecretUse{Kind: kind}
		for _, field := range fields {
			key, v, _ := strings.Cut(field, "=")
			if err := setSecretField(u, strings.ToLower(strings.TrimSpace(key)), v); err != nil {
				return nil, err
			}
		}
		if u.Name == "" {
			return nil, errors.New("source is missing: write the name of the " + specs.SecretKindName(kind))
		}
		return u, nil
	}
}

func setSecretField(u *warrenv1.SecretUse, key, v string) error {
	number := func(to *uint32, what string) error {
		n, err := strconv.ParseUint(v, 10, 32)
		if err != nil {
			return fmt.Errorf("%s is %q, which is not %s", key, v, what)
		}
		*to = uint32(n)
		return nil
	}
	switch key {
	case "source", "src", "name":
		u.Name = v
	case "target", "destination", "dst":
		u.Target = v
	case "env":
		u.Env = v
	case "uid":
		return number(&u.Uid, "the number of a user")
	case "gid":
		return number(&u.Gid, "the number of a group")
	case "mode":
		mode, err := ParseMode(v)
		if err != nil {
			return fmt.Errorf("mode: %w", err)
		}
		u.Mode = mode
	case "version":
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			return fmt.Errorf("version is %q, which is not a number", v)
		}
		u.Version, u.Pinned = n, n != 0
	case "on-change":
		action, signal, _ := strings.Cut(v, ":")
		switch strings.ToLower(action) {
		case "restart":
			u.OnChange = warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_RESTART
		case "none":
			u.OnChange = warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE
		case "signal":
			u.OnChange, u.Signal = warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_SIGNAL, strings.ToUpper(signal)
		default:
			return fmt.Errorf("on-change is %q, but must be restart, signal:NAME or none", v)
		}
	default:
		return fmt.Errorf("%s is unknown: the keys are source, target, uid, gid, mode, env, on-change and version", key)
	}
	return nil
}

// formatSecret returns the use of a secret or a config in the format that parseSecret parses.
func formatSecret(u *warrenv1.SecretUse) string {
	var parts []string
	add := func(key, value string) {
		if value != "" && value != "0" {
			parts = append(parts, key+"="+value)
		}
	}
	add("target", u.GetTarget())
	add("uid", strconv.FormatUint(uint64(u.GetUid()), 10))
	add("gid", strconv.FormatUint(uint64(u.GetGid()), 10))
	if u.GetMode() != 0 {
		add("mode", fmt.Sprintf("%04o", u.GetMode()))
	}
	add("env", u.GetEnv())
	switch u.GetOnChange() {
	case warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_RESTART:
		add("on-change", "restart")
	case warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE:
		add("on-change", "none")
	case warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_SIGNAL:
		add("on-change", "signal:"+u.GetSignal())
	}
	add("version", strconv.FormatUint(u.GetVersion(), 10))
	if len(parts) == 0 {
		return u.GetName()
	}
	return "source=" + u.GetName() + "," + strings.Join(parts, ",")
}
