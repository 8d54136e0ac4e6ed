package specs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Check returns the values of a spec that cannot work on any node. It reads only the spec. Only
// managers know the current nodes, networks and services, and can check whether the spec fits them.
func Check(spec *warrenv1.ServiceSpec) []reason.Problem {
	c := &checker{service: spec.GetName()}
	c.names(spec)
	c.addresses(spec)
	c.dependencies(spec)
	c.job(spec)
	c.sharing(spec)
	c.container(ForProgram(spec.GetTask()))
	c.log(spec.GetTask())
	c.resources(spec.GetTask())
	c.hooks(spec.GetTask())
	c.attached(spec)
	c.routes(spec)
	c.autoUpdate(spec)
	c.backup(spec)
	for i, word := range spec.GetTask().GetHealth().GetExec().GetCommand() {
		c.argument(element("task.health.exec.command", i), "the command", word)
	}
	for i, platform := range spec.GetPlacement().GetPlatforms() {
		c.platform(element("placement.platforms", i), platform)
	}
	return c.problems
}

// CheckChange returns only the problems that a change adds to a spec. Problems that the old spec
// already has are allowed: they may come from a rule that is newer than the stored spec, and must
// not prevent other changes. The old spec (`before`) is nil for a new service.
func CheckChange(before, after *warrenv1.ServiceSpec) []reason.Problem {
	problems := Check(after)
	if len(problems) == 0 || before == nil {
		return problems
	}
	had := Check(before)
	return slices.DeleteFunc(problems, func(p reason.Problem) bool {
		return slices.ContainsFunc(had, func(old reason.Problem) bool {
			return p.Message == old.Message && withoutIndexes(p.Field) == withoutIndexes(old.Field)
		})
	})
}

var index = regexp.MustCompile(`\[\d+\]`)

// withoutIndexes removes the positions in lists from the path of a field, such as [2]. CheckChange
// compares paths without positions, because a change can move an element in its list.
func withoutIndexes(field string) string { return index.ReplaceAllString(field, "") }

func element(list string, i int) string { return fmt.Sprintf("%s[%d]", list, i) }

// checker collects problems. Each message must contain the wrong value, so that CheckChange can
// distinguish a new wrong value from an old one in the same field.
type checker struct {
	service  string // the name of the service, for templates
	problems []reason.Problem
}

func (c *checker) add(rule, field, format string, args ...any) {
	c.problems = append(c.problems, reason.Problem{Rule: rule, Field: field, Message: fmt.Sprintf(format, args...)})
}

// architectures contains the architectures for which Go builds Linux programs, and the names that
// the kernel uses for some of them.
var architectures = []string{
	"amd64", "arm64", "386", "arm", "loong64", "mips", "mips64", "mips64le", "mipsle", "ppc64", "ppc64le", "riscv64", "s390x",
	"aarch64", "i386", "i686",
}

func (c *checker) platform(field, platform string) {
	_, arch, _ := strings.Cut(strings.ToLower(platform), "/")
	arch, _, _ = strings.Cut(arch, "/") // the variant in linux/arm64/v8
	if platform == "linux/"+arch && slices.Contains(architectures, arch) {
		return
	}
	if arch == "x86_64" {
		arch = "amd64"
	}
	c.add("platform", field, "%s is not a platform of nodes: %s", platform, correction(arch, architectures, "linux/", "write for example linux/amd64 or linux/arm64"))
}

// correction suggests a replacement for the name that a user has given: it returns the question
// "did you mean …?" with the most similar of the known names. If none of them is similar enough, it
// returns the text in `advice`.
func correction(given string, known []string, prefix, advice string) string {
	best := Nearest(given, known)
	if best == "" {
		return advice
	}
	return "did you mean " + prefix + best + "?"
}

// Nearest returns the known name that is most similar to a misspelled one, or "" if none is similar
// enough. Underscores do not count, because users often forget them.
func Nearest(given string, known []string) string {
	best, least := "", 3
	folded := func(name string) string { return strings.ReplaceAll(strings.ToUpper(name), "_", "") }
	for _, name := range known {
		if d := texts.Distance(folded(given), folded(name)); d < least && d < len(name)/2+1 && d < len(given) {
			best, least = name, d
		}
	}
	return best
}

// Domain is the domain of the cluster's DNS names. It will never exist on the Internet: ICANN
// reserved "internal" for private use in its resolution of July 2024.
const Domain = "warren.internal"

const oneName = `[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?`

var (
	name  = regexp.MustCompile(`^` + oneName + `$`)
	alias = regexp.MustCompile(`^` + oneName + `(\.` + oneName + `)*$`)
)

// longestAlias is the maximum length of an alias. It is the maximum length of a DNS name, in
// characters (RFC 1035, 2.3.4).
const longestAlias = 253

// Messages about invalid names. Host names on the Internet cannot contain underscores. Names in
// Warren can, because the services of stacks have names such as shop_web. DNS servers and resolvers
// accept such names (RFC 2181, 11).
const (
	NameRule  = "must be 1 to 63 characters of a-z, 0-9, - and _, starting and ending with a letter or digit"
	AliasRule = "must be a name in lower case such as db, shop_db or auth.example.com"
)

// IsName reports whether a service or network can have this name.
func IsName(s string) bool { return name.MatchString(s) }

// names checks the name and the aliases of a service, because both become DNS names. An empty name
// is allowed here: a new service can get its name later.
func (c *checker) names(spec *warrenv1.ServiceSpec) {
	if given := spec.GetName(); given != "" && !name.MatchString(given) {
		// Names of Docker's containers and services can also contain dots and capital letters.
		meant := strings.Trim(strings.NewReplacer(".", "-", " ", "-").Replace(strings.ToLower(given)), "-_")
		c.add("service.name", "name", "%s", NameRule+didYouMean(name, meant))
	}
	for i, network := range spec.GetNetworks() {
		for j, given := range network.GetAliases() {
			field := element(element("networks", i)+".aliases", j)
			short, inDomain := strings.CutSuffix(given, "."+Domain)
			switch {
			case len(given) > longestAlias || !alias.MatchString(given):
				meant := strings.Trim(strings.ReplaceAll(strings.ToLower(given), " ", "-"), "-_.")
				c.add("service.name", field, "%s", AliasRule+didYouMean(alias, meant))
			case inDomain:
				c.add("service.name", field, "%s belongs to the domain of the cluster: the alias %s also resolves as %s", given, short, given)
			}
		}
	}
}

// didYouMean returns the end of a message that suggests a name, or nothing if this name is invalid
// too.
func didYouMean(valid *regexp.Regexp, name string) string {
	if !valid.MatchString(name) {
		return ""
	}
	return "; did you mean " + name + "?"
}
