package machines

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRepositoryInUseOnlyAfterAllMachinesGotIt(t *testing.T) {
	spec := &warrenv1.ClusterSpec{Packages: &warrenv1.PackageSource{
		Kind: &warrenv1.PackageSource_Release{Release: true}, SshTargets: map[string]string{"m1": "root@m1"},
	}}
	for _, step := range []struct {
		name, key               string
		given, everywhere, want bool
	}{
		{"cluster update", "a", true, false, false},
		{"cluster upgrade", "a", false, true, true},
		{"machine add", "a", true, false, true},
		{"a new key", "b", true, false, false},
	} {
		source := &warrenv1.PackageSource{Kind: &warrenv1.PackageSource_Repository{
			Repository: &warrenv1.PackageRepository{Url: "https://packages.example", Key: step.key},
		}}
		(&Supply{Given: step.given, Everywhere: step.everywhere, Source: source}).Apply(spec, nil)
		if got := spec.GetPackages(); got.GetRepository().GetInUse() != step.want || got.GetSshTargets()["m1"] != "root@m1" {
			t.Errorf("after %s: %v", step.name, got)
		}
	}
}
