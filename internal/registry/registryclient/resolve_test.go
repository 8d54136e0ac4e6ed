package registryclient

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// index is the manifest of team/app. It contains attestations, as buildx adds them, and images for
// two versions of Windows.
var index = strings.ReplaceAll(`{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[
	{"digest":"PART","platform":{"os":"linux","architecture":"amd64"}},
	{"digest":"PART","platform":{"os":"unknown","architecture":"unknown"}},
	{"digest":"PART","platform":{"os":"linux","architecture":"arm","variant":"v7"}},
	{"digest":"PART","platform":{"os":"windows","architecture":"amd64","os.version":"10.0.17763.1"}},
	{"digest":"PART","platform":{"os":"windows","architecture":"amd64","os.version":"10.0.20348.1"}}]}`, "PART", digestOf("part"))

var digest = digestOf(index)

func digestOf(text string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(text))) }

// fake starts a registry over plain HTTP with the images team/app:1 and team/app:latest, which have
// an index, and team/one:1, which has none. If user is set, only this user has access.
func fake(t *testing.T, user string) (host string) {
	t.Helper()
	const config = `{"os":"linux","architecture":"arm64","rootfs":{"type":"layers","diff_ids":[]}}`
	one := fmt.Sprintf(`{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json","size":%d,"digest":%q},"layers":[]}`,
		len(config), digestOf(config))
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name, _, _ := r.BasicAuth(); user != "" && name != user {
			w.Header().Set("WWW-Authenticate", `Basic realm="team"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		switch r.URL.Path {
		case "/v2/":
		case "/v2/team/app/manifests/1", "/v2/team/app/manifests/latest", "/v2/team/app/manifests/" + digest:
			w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
			fmt.Fprint(w, index)
		case "/v2/team/one/manifests/1":
			w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			fmt.Fprint(w, one)
		case "/v2/team/one/blobs/" + digestOf(config):
			fmt.Fprint(w, config)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}`)
		}
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

// nobody is a user without registry logins. The function sets up the home folder of this user, and
// returns the path of Docker's configuration file, which does not exist yet.
func nobody(t *testing.T) (dockerConfig string) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("DOCKER_CONFIG", filepath.Join(dir, ".docker"))
	t.Setenv("REGISTRY_AUTH_FILE", "")
	t.Setenv("XDG_RUNTIME_DIR", dir)
	return filepath.Join(dir, ".docker", "config.json")
}

func named(image Image, name string) Image {
	image.Name = name
	return image
}

func TestImageTagResolvedToDigest(t *testing.T) {
	nobody(t)
	host := fake(t, "")
	app := []string{"linux/amd64", "linux/arm/v7", "windows/amd64"}
	full := Image{Platforms: app, Digest: digest, MediaType: "application/vnd.oci.image.index.v1+json", SizeBytes: int64(len(index))}
	full.Parts = slices.Repeat([]string{digestOf("part")}, 4)
	for image, want := range map[string]Image{
		host + "/team/app:1":            named(full, host+"/team/app:1@"+digest),
		host + "/team/app":              named(full, host+"/team/app:latest@"+digest),
		host + "/team/app:latest":       named(full, host+"/team/app:latest@"+digest),
		host + "/team/app:1@" + digest:  named(full, host+"/team/app:1@"+digest),
		"nowhere.invalid/app@" + digest: {Name: "nowhere.invalid/app@" + digest},
		"Not An Image":                  {Name: "Not An Image"}, // the managers refuse it
	} {
		got, err := Resolve(t.Context(), image, DockerLogins)
		if (got.Problem != nil) != strings.HasPrefix(image, "nowhere") {
			t.Errorf("%s has the problem %v", image, got.Problem)
		}
		if got.Problem = nil; !reflect.DeepEqual(got, want) || err != nil {
			t.Errorf("%s is %+v (%v), want %+v", image, got, err, want)
		}
	}
	if got, err := Resolve(t.Context(), host+"/team/one:1", DockerLogins); err != nil || !slices.Equal(got.Platforms, []string{"linux/arm64"}) {
		t.Errorf("image without an index: got %v and %v", got, err)
	}
}

func TestImageDigestWithDockerLoginCredentials(t *testing.T) {
	config := nobody(t)
	host := fake(t, "anna")
	if _, err := Resolve(t.Context(), host+"/team/app:1", DockerLogins); !errors.Is(err, ErrDenied) {
		t.Errorf("without credentials: %v", err)
	}
	if err := os.MkdirAll(filepath.Dir(config), 0o700); err != nil {
		t.Fatal(err)
	}
	auth := base64.StdEncoding.EncodeToString([]byte("anna:secret"))
	if err := os.WriteFile(config, fmt.Appendf(nil, `{"auths":{%q:{"auth":%q}}}`, host, auth), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := Resolve(t.Context(), host+"/team/app:1", DockerLogins); got.Name != host+"/team/app:1@"+digest || err != nil {
		t.Errorf("got %+v and %v", got, err)
	}
}

func TestImageDigestLookupFailsQuickly(t *testing.T) {
	nobody(t)
	host := fake(t, "")
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	gone := closed.Addr().String()
	_ = closed.Close()
	for image, want := range map[string]string{
		host + "/team/app:2":     host + ": no such image",
		gone + "/team/app:1":     gone + ": connect: connection refused",
		"registry.invalid/app:1": "registry.invalid: the registry's name has no address",
	} {
		began := time.Now()
		if got, err := Resolve(t.Context(), image, DockerLogins); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s is %+v (%v), want %s", image, got, err, want)
		}
		if took := time.Since(began); took >= wholeTime {
			t.Errorf("%s took %v", image, took)
		}
	}
}

func TestImageDigestLookupStopsIfRegistryIsSilent(t *testing.T) {
	nobody(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	began := time.Now()
	_, err = Resolve(t.Context(), silent.Addr().String()+"/app:1", DockerLogins)
	if err == nil || !strings.Contains(err.Error(), "the registry does not answer in time") {
		t.Errorf("error is %v", err)
	}
	if took := time.Since(began); took > wholeTime+10*time.Second {
		t.Errorf("it took %v", took)
	}
}
