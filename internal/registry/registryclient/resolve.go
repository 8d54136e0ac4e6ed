package registryclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

const (
	// wholeTime limits the whole operation, including a registry that answers slowly.
	wholeTime = 3 * time.Second
	// connectTime limits the DNS lookup of a registry and the connection to it. A reachable
	// registry needs a fraction of this time.
	connectTime = time.Second
	// reservedTime replaces connectTime for names that no DNS server knows (RFC 2606). Only
	// /etc/hosts can contain them.
	reservedTime = 250 * time.Millisecond
)

// Image is an image in a registry.
type Image struct {
	// Name contains the digest: NAME:TAG@sha256:….
	Name string
	// Platforms are the platforms for which the image exists, as OS/ARCH or OS/ARCH/VARIANT. They
	// are nil if they are not known.
	Platforms []string
	// Parts contains the digests of what the image consists of, such as the manifests of its platforms.
	Parts []string
	// Digest, MediaType and SizeBytes describe the manifest or index of the image.
	Digest, MediaType string
	SizeBytes         int64
	// Problem is the reason why the registry has not described an image whose name has a digest.
	Problem error
}

// ErrDenied means that the user's login, if any, does not permit to read an image.
var ErrDenied = errors.New("access denied, or no such image")

// ErrNotFound means that the registry has no such image.
var ErrNotFound = errors.New("no such image")

// ErrLimited means that the registry accepts no more requests for a while.
var ErrLimited = errors.New("the registry limits the number of requests")

var errSilent = errors.New("the registry does not answer in time")

// Resolve returns image (NAME[:TAG]) with the current digest of its tag. It does not change the
// name of an image with a digest, and needs the registry only for the platforms of such an image.
// It does not change an invalid name either. The error explains in one line why the digest is not
// known. cas are private CAs, as in Open.
func Resolve(ctx context.Context, image string, logins Logins, cas ...string) (Image, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return Image{Name: image}, nil // the managers check the name, and explain what is wrong
	}
	var found Image
	repository := &Repository{name: ref.Context(), logins: logins, cas: cas, patience: patience{connect: connectTime}}
	defer repository.Close()
	err = repository.eachHost(ctx, wholeTime, func(ctx context.Context, p *remote.Puller) error {
		manifest, err := p.Get(ctx, ref)
		if err != nil {
			return err
		}
		found = Image{Digest: manifest.Digest.String(), MediaType: string(manifest.MediaType), SizeBytes: manifest.Size}
		var manifests map[string]string
		found.Platforms, manifests = platformsOf(manifest)
		for _, digests := range manifests {
			found.Parts = append(found.Parts, strings.Split(digests, ",")...)
		}
		return nil
	})
	tag, tagged := ref.(name.Tag)
	if !tagged {
		found.Name, found.Problem = image, err
		return found, nil
	}
	if err != nil {
		return Image{}, fmt.Errorf("%s: %w", tag.RegistryStr(), err)
	}
	if !strings.HasSuffix(image, ":"+tag.TagStr()) {
		image += ":" + tag.TagStr()
	}
	found.Name = image + "@" + found.Digest
	return found, nil
}

// maxPlatforms is the largest number of platforms that the managers accept.
const maxPlatforms = 64

// format matches the platforms that the managers accept.
var format = regexp.MustCompile(`^[a-z0-9]+/[a-z0-9]+(/[a-z0-9.]+)?$`)

// platformsOf returns the platforms in an image's index, or the one in the configuration of an
// image without an index, and their manifests as in Build. It returns nil if they are not known: the
// nodes then find out whether they can run the image.
func platformsOf(manifest *remote.Descriptor) (found []string, manifests map[string]string) {
	var parts []v1.Descriptor
	if manifest.MediaType.IsIndex() {
		index, err := v1.ParseIndexManifest(bytes.NewReader(manifest.Manifest))
		if err != nil {
			return nil, nil
		}
		parts = index.Manifests
	} else if image, err := manifest.Image(); err == nil {
		if config, err := image.ConfigFile(); err == nil {
			parts = append(parts, v1.Descriptor{Digest: manifest.Digest, Platform: config.Platform()})
		}
	}
	manifests = map[string]string{}
	for _, part := range parts {
		p := part.Platform
		if p == nil || p.OS == "unknown" { // build tools store attestations as unknown/unknown
			continue
		}
		switch text := strings.ToLower(path.Join(p.OS, p.Architecture, p.Variant)); {
		case !format.MatchString(text):
		case manifests[text] == "":
			found, manifests[text] = append(found, text), part.Digest.String()
		default:
			manifests[text] += "," + part.Digest.String()
		}
	}
	if len(found) > maxPlatforms {
		return nil, nil
	}
	if len(parts) > 2*maxPlatforms { // the digests are stored in the state
		return found, nil
	}
	return found, manifests
}

// dialer returns a function that connects to a registry, and fails after the given time.
func dialer(limit time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		d := net.Dialer{Timeout: limit}
		switch top := host[strings.LastIndexByte(host, '.')+1:]; top {
		case "invalid":
			return nil, &net.OpError{Op: "dial", Net: network, Err: &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}}
		case "test", "example":
			d.Timeout = reservedTime
		}
		return d.DialContext(ctx, network, addr)
	}
}

// brief returns in one line why a registry did not return the digest.
func brief(ctx context.Context, err error) error {
	var refused *transport.Error
	var dns *net.DNSError
	var op *net.OpError
	var certificate *tls.CertificateVerificationError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &certificate):
		return certificate
	case errors.As(err, &refused) && refused.StatusCode == http.StatusNotFound:
		return ErrNotFound
	case errors.As(err, &refused) && (refused.StatusCode == http.StatusUnauthorized || refused.StatusCode == http.StatusForbidden):
		return ErrDenied
	case errors.As(err, &refused) && refused.StatusCode == http.StatusTooManyRequests:
		return ErrLimited
	case errors.As(err, &refused) && len(refused.Errors) > 0:
		return fmt.Errorf("%d %s", refused.StatusCode, refused.Errors[0].Message)
	case errors.As(err, &refused):
		return fmt.Errorf("status %d", refused.StatusCode)
	case errors.As(err, &dns) && dns.IsTimeout:
		return errors.New("the DNS server does not answer in time")
	case errors.As(err, &dns):
		return errors.New("the registry's name has no address")
	case ctx.Err() != nil, errors.As(err, &op) && op.Timeout():
		return errSilent
	case errors.As(err, &op):
		return op.Err
	default:
		return err
	}
}
