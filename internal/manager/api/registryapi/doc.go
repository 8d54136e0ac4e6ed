// Package registryapi speaks the protocol of image registries, so that `docker push`, skopeo, crane and
// other programs can send images to the cluster, and read them. The OCI distribution specification
// defines the protocol: github.com/opencontainers/distribution-spec, spec.md. Comments name its sections.
//
// The package translates each request into calls of Warren's own API. It contains no rules: that API
// checks the caller's rights, chooses the nodes that store the images, and writes the audit log. The
// manager itself stores no part of an image.
//
// Start with With, then Handler.ServeHTTP, which lists all requests.
package registryapi
