// S3server is a real S3 server for tests. It has a module of its own, so that Warren does not
// depend on it.
package main

import (
	"context"
	"log"
	"os"

	"github.com/versity/versitygw/backend/meta"
	"github.com/versity/versitygw/backend/posix"
	"github.com/versity/versitygw/embedgw"
)

func main() {
	if len(os.Args) != 8 {
		log.Fatalf("usage: %s HOST:PORT REGION ACCESS_KEY_ID SECRET_ACCESS_KEY METADATA_DIR DATA_DIR VERSIONS_DIR", os.Args[0])
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6], os.Args[7]); err != nil {
		log.Fatal(err)
	}
}

func run(addr, region, user, password, metadata, data, versions string) error {
	attributes, err := meta.NewSideCar(metadata)
	if err != nil {
		return err
	}
	files, err := posix.New(data, attributes, posix.PosixOpts{SideCarDir: metadata, VersioningDir: versions, Concurrency: 10})
	if err != nil {
		return err
	}
	return embedgw.RunVersityGW(context.Background(), files, &embedgw.Config{
		RootUserAccess: user, RootUserSecret: password, Region: region, Ports: []string{addr},
		MaxConnections: 100, MaxRequests: 100, MultipartMaxParts: 10_000, Quiet: true,
	})
}
