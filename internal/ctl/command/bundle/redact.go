package bundle

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Redacted replaces secret text.
const Redacted = "(redacted)"

const (
	// The value of an environment variable is removed from all texts if it has at least longEnough
	// characters. Shorter values, such as true or 8080, also occur in harmless texts.
	longEnough = 6
)

var (
	// ownSecrets matches the secrets that Warren creates: join tokens and unlock keys.
	ownSecrets = regexp.MustCompile(`WRN(TKN|KEY)-1-[A-Za-z0-9-]+`)
	pem        = regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|$)`)
	// hashes matches the hashes of passwords, as in crypt(5) and in the files of htpasswd. In
	// Compose files, each $ is doubled.
	hashes = regexp.MustCompile(`\$+(?:[1567y]|2[abxy]|apr1|argon2[a-z]*|scrypt|pbkdf2[a-z0-9-]*)\$+[./A-Za-z0-9$=+_-]{8,}(?:,[a-z]=[./A-Za-z0-9$=+_-]+)*|\{S?SHA[0-9]*\}[A-Za-z0-9+/=]{8,}`)
	// userinfo matches names and passwords in URLs.
	userinfo = regexp.MustCompile(`([a-zA-Z][a-zA-Z0-9+.-]*://)[^\s/@"']+@`)
	bearer   = regexp.MustCompile(`(?i)\b(bearer|basic)\s+[A-Za-z0-9+/=._~-]{8,}`)
	// header matches the header Authorization and its whole value: the scheme and the credentials.
	header = regexp.MustCompile(`(?i)\b((?:proxy-)?authorization["']?\s*[:=]\s*["']?)[^\r\n"']+`)
	// spoken matches flags whose name indicates a secret, with the value that follows, inside a
	// longer text such as a shell command: --password VALUE.
	spoken = regexp.MustCompile(`(?i)((?:^|[\s"'])--?[A-Za-z0-9_.-]*(?:passw(?:or)?d|passphrase|secret|token|api[-_]?key|access[-_]?key|private[-_]?key|requirepass)\s+)("[^"]*"|'[^']*'|[^\s,;&"'` + "`" + `-][^\s,;&"']*)`)
	// clients matches the names of programs that accept a password directly after -p, as in "mysql
	// -pSECRET".
	clients  = regexp.MustCompile(`(?i)\b(mysql|mariadb|sshpass)`)
	attached = regexp.MustCompile(`(^|[\s"'])-p[^\s"'=]+`)
	// pair matches settings whose name indicates a secret, as in commands and logs:
	// --db-password=…, apiKey: "…".
	pair = regexp.MustCompile(`(?i)([A-Za-z0-9_.-]*(?:passw(?:or)?d|passphrase|requirepass|secret|token|api[-_]?key|access[-_]?key|private[-_]?key|credentials?)[A-Za-z0-9_.-]*"?\s*[=:]\s*)("[^"]*"|'[^']*'|[^\s,;&"']+)`)
	// named matches arguments that are flags whose name indicates a secret. The value is the next
	// argument.
	named = regexp.MustCompile(`(?i)^-{1,2}[A-Za-z0-9_.-]*(passw(or)?d|passphrase|requirepass|secret|token|api[-_]?key|access[-_]?key|private[-_]?key|credentials?|authorization)[A-Za-z0-9_.-]*$`)
	// short matches short flags that many programs use for a password. The value is the next
	// argument. The form -pSECRET looks like other flags, so it is recognised only for programs
	// whose names match the variable `clients`.
	short = regexp.MustCompile(`^-(p|P|pass|u)$`)
)

// Redactor removes secrets from objects and texts.
type Redactor struct {
	values map[string]bool
	sorted []string // the longest first; nil if it must be rebuilt
}

// NewRedactor returns a redactor that does not know any secret values yet.
func NewRedactor() *Redactor { return &Redactor{values: map[string]bool{}} }

// Learn records the secret values in a message. From then on they are removed wherever they occur.
// Call it for all messages before writing the first one.
func (r *Redactor) Learn(m proto.Message) {
	walk(m.ProtoReflect(), func(of protoreflect.Message) {
		c, is := of.Interface().(*warrenv1.ContainerSpec)
		if !is {
			return
		}
		for _, variable := range c.GetEnv() {
			_, value, _ := strings.Cut(variable, "=")
			r.learnValue(value)
		}
		for _, list := range [][]string{c.GetCommand(), c.GetArgs()} {
			for i, arg := range list {
				if i > 0 && (named.MatchString(list[i-1]) || short.MatchString(list[i-1])) {
					r.learnValue(arg)
				}
			}
		}
	})
}

func (r *Redactor) learnValue(value string) {
	if value = strings.TrimSpace(value); len(value) >= longEnough && !strings.Contains(value, "{{") {
		r.values[value] = true
		r.sorted = nil
	}
}

// Text removes from a text all known secrets and everything that looks like a secret.
func (r *Redactor) Text(text string) string {
	text = pem.ReplaceAllString(text, Redacted)
	text = ownSecrets.ReplaceAllString(text, Redacted)
	if r.sorted == nil {
		for value := range r.values {
			r.sorted = append(r.sorted, value)
		}
		slices.SortFunc(r.sorted, func(a, b string) int { return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(a, b)) })
	}
	for _, value := range r.sorted {
		text = strings.ReplaceAll(text, value, Redacted)
	}
	text = hashes.ReplaceAllString(text, Redacted)
	text = userinfo.ReplaceAllString(text, "${1}"+Redacted+"@")
	text = header.ReplaceAllString(text, "${1}"+Redacted)
	text = bearer.ReplaceAllString(text, "${1} "+Redacted)
	text = spoken.ReplaceAllString(text, "${1}"+Redacted)
	return pair.ReplaceAllString(text, "${1}"+Redacted)
}

// JSON returns a message as JSON without its secrets.
func (r *Redactor) JSON(m proto.Message) ([]byte, error) {
	clean := proto.Clone(m)
	r.clean(clean.ProtoReflect())
	return protojson.MarshalOptions{Multiline: true, Indent: "  "}.Marshal(clean)
}

// clean removes the secrets from a message in place.
func (r *Redactor) clean(m protoreflect.Message) {
	walk(m, func(of protoreflect.Message) {
		switch o := of.Interface().(type) {
		case *warrenv1.ContainerSpec:
			for i, variable := range o.GetEnv() {
				name, _, _ := strings.Cut(variable, "=")
				o.Env[i] = name + "=" + Redacted
			}
			o.Command, o.Args = r.args(o.GetCommand()), r.args(o.GetArgs())
		case *warrenv1.LogOptions:
			for _, name := range logdriver.Exposed(o.GetDriver(), o.GetOptions()) {
				o.Options[name] = Redacted
			}
		case *warrenv1.VolumeSpec:
			cleanOptions(o.GetOptions())
		case *warrenv1.VolumeMount:
			cleanOptions(o.GetOptions())
		case *warrenv1.ExecProbe:
			o.Command = r.args(o.GetCommand())
		case *warrenv1.TaskExit:
			o.LastOutput = withheld(o.GetLastOutput())
		case *warrenv1.TaskHealth:
			o.Output = withheld(o.GetOutput())
		case *warrenv1.Incident:
			// The first line describes the incident. All other lines are output of the task's
			// program.
			if first, rest, more := strings.Cut(o.GetMessage(), "\n"); more {
				o.Message = first + "\n" + withheld(rest)
			}
		}
		r.cleanFields(of)
	})
}

// cleanOptions removes the passwords for file servers from the options of a volume.
func cleanOptions(options map[string]string) {
	if o, is := options["o"]; is {
		options["o"] = specs.WithoutPasswords(o)
	}
}

// withheld returns the text that replaces the output of a program. The output is removed because it
// belongs to the program's owner.
func withheld(output string) string {
	if output == "" {
		return ""
	}
	return "(output withheld)"
}

// cleanFields removes the fields that the API marks as secret, and redacts all other texts.
func (r *Redactor) cleanFields(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		options, _ := f.Options().(*descriptorpb.FieldOptions)
		switch {
		case options.GetDebugRedact() && f.Kind() == protoreflect.StringKind && f.Cardinality() != protoreflect.Repeated:
			m.Set(f, protoreflect.ValueOfString(Redacted))
		case options.GetDebugRedact():
			m.Clear(f)
		case f.IsMap():
			if f.MapValue().Kind() == protoreflect.StringKind {
				v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
					text := r.Text(value.String())
					if named.MatchString("--" + key.String()) {
						text = Redacted
					}
					v.Map().Set(key, protoreflect.ValueOfString(text))
					return true
				})
			}
		case f.Kind() != protoreflect.StringKind:
		case f.IsList():
			for i := range v.List().Len() {
				v.List().Set(i, protoreflect.ValueOfString(r.Text(v.List().Get(i).String())))
			}
		default:
			m.Set(f, protoreflect.ValueOfString(r.Text(v.String())))
		}
		return true
	})
}

// args removes the secrets from a list of arguments. If a flag's name indicates a secret, it also
// removes the next argument.
func (r *Redactor) args(list []string) []string {
	client := slices.ContainsFunc(list, clients.MatchString)
	for i := range list {
		if client {
			list[i] = attached.ReplaceAllString(list[i], "${1}-p"+Redacted)
		}
		if i > 0 && (named.MatchString(list[i-1]) || short.MatchString(list[i-1])) && !strings.HasPrefix(list[i], "-") {
			list[i] = Redacted
		}
	}
	return list
}

// walk visits a message and all messages inside it.
func walk(m protoreflect.Message, visit func(protoreflect.Message)) {
	visit(m)
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
			if f.MapValue().Message() != nil {
				v.Map().Range(func(_ protoreflect.MapKey, value protoreflect.Value) bool {
					walk(value.Message(), visit)
					return true
				})
			}
		case f.Message() == nil:
		case f.IsList():
			for i := range v.List().Len() {
				walk(v.List().Get(i).Message(), visit)
			}
		default:
			walk(v.Message(), visit)
		}
		return true
	})
}
