package machines

import (
	"encoding/base64"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const healthy = `system debian 12
name Debian GNU/Linux 12 (bookworm)
arch x86_64
kernel 6.1.0-28-amd64
clock 1797938002
hostname m1
systemd 252
installer apt-get
route eth0 00000000 00000000
route eth0 00004D0A 00FFFFFF
`

var wishes = Wishes{
	Packages: func(*Machine) []string { return []string{"warren-agent", "warren-manager", "warren-ingress"} },
	Ranges:   []netip.Prefix{netip.MustParsePrefix("10.208.0.0/12"), netip.MustParsePrefix("10.224.0.0/16")},
	Cluster:  "c1",
}

// member returns the line with the certificate of an agent in a cluster.
func member(t *testing.T, cluster string) string {
	t.Helper()
	ca, err := pki.NewCA(cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := ca.Issue(&key.PublicKey, pki.Identity{Cluster: cluster, Role: warrenv1.Role_ROLE_AGENT, Name: "n1"}, time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return "member agent " + base64.StdEncoding.EncodeToString(der)
}

func TestProblemsOfMachine(t *testing.T) {
	now := time.Unix(1797938000, 0)
	for change, want := range map[string]string{
		"":                                  "",
		"systemd 252>systemd 247":           "does not run systemd 249 or newer",
		"systemd 252>":                      "does not run systemd 249 or newer",
		"installer apt-get>":                "neither apt-get nor dnf nor zypper",
		"x86_64>riscv64":                    "no packages for riscv64",
		"kernel 6.1.0-28-amd64>kernel 5.10": "",
		"kernel 6.1.0-28-amd64>kernel 5.4.0-200-generic":                                "its kernel is Linux 5.4.0-200-generic, and Warren needs 5.6",
		"kernel 6.1.0-28-amd64>kernel 3.10.0":                                           "its kernel is Linux 3.10.0",
		"hostname m1>lacks nf_tables\nlacks overlay":                                    "its kernel lacks nf_tables, overlay",
		"hostname m1>kubernetes k3s-agent":                                              "it is a node of Kubernetes (k3s-agent)",
		"hostname m1>swarm":                                                             "",
		"clock 1797938002>clock 1797900":                                                "its clock differs by",
		"hostname m1>used 7420/tcp":                                                     "another program uses port 7420/tcp, which warren-manager needs",
		"hostname m1>used 443/udp":                                                      "another program uses port 443/udp, which warren-ingress needs",
		"hostname m1>used 7420/tcp\npackage warren-manager 1.0":                         "",
		"hostname m1>used 7420/tcp\npackage warren-manager 1.0\nstopped warren-manager": "another program uses port 7420/tcp",
		"hostname m1>used 7421/udp\npackage warren-agent 1.0":                           "another program uses port 7421/udp",
		"hostname m1>used 7421/udp\n" + member(t, "c1"):                                 "",
		"eth0 00004D0A 00FFFFFF>office 0000D20A 0000FFFF":                               "its network 10.210.0.0/16 (office) is in the address range 10.208.0.0/12",
		"eth0 00004D0A 00FFFFFF>* 0000D00A 0000F0FF\n" + member(t, "c1"):                "",
		"hostname m1>" + member(t, "c2"):                                                "it belongs to another cluster",
		"hostname m1>member manager damaged":                                            "it belongs to another cluster",
		"eth0 00004D0A 00FFFFFF>eth0 4D0A 00FFFFFF\nroute x y\nunknown":                 "",
	} {
		before, after, _ := strings.Cut(change, ">")
		m := &Machine{Target: "root@m1", Facts: parseFacts(strings.Replace(healthy, before, after, 1), now)}
		got := Problems([]*Machine{m}, wishes)
		if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.HasPrefix(got[0], "m1: ") || !strings.Contains(got[0], want)) {
			t.Errorf("%s: got %q, want %q", change, got, want)
		}
	}
	same := &Machine{Target: "m2", Facts: parseFacts(healthy, now)}
	if got := Problems([]*Machine{{Target: "m1", Facts: same.Facts}, same}, wishes); len(got) != 1 || !strings.Contains(got[0], "m2: has the same hostname as m1") {
		t.Errorf("two machines with the same hostname: %q", got)
	}
}

func FuzzParseFacts(f *testing.F) {
	f.Add(healthy)
	f.Fuzz(func(t *testing.T, text string) {
		Problems([]*Machine{{Facts: parseFacts(text, time.Now())}}, wishes)
	})
}

// The program ssh is replaced by a script that runs the command here, as sshd does: with a shell.
func TestArgumentsReachMachineUnchanged(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for name, script := range map[string]string{
		"ssh":  "#!/bin/sh\nfor last; do :; done\n[ \"$last\" = exit ] || exec sh -c \"$last\"\n",
		"sudo": "#!/bin/sh\nshift\nexec \"$@\"\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	group, err := Connect(t.Context(), []string{"m1"})
	if err != nil {
		t.Fatal(err)
	}
	defer group.Close()
	args := []string{"a b", "it's", "$HOME", "`id`", "", "*", "\\n"}
	got, err := group.Machines[0].run(t.Context(), strings.NewReader("input"), `cat; for a; do printf '|%s' "$a"; done`, args...)
	if want := strings.Join(slices.Concat([]string{"input"}, args), "|"); err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	_, err = group.Machines[0].run(t.Context(), nil, "printf 'Reading package lists...\\ndisk full\\n' >&2; exit 3")
	if err == nil || err.Error() != "m1: disk full" {
		t.Errorf("got error %v", err)
	}
}
