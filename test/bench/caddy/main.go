// Command caddy is stand-alone Caddy with the modules for a reverse proxy. The benchmarks compare
// warren-ingress with it.
package main

import (
	caddycmd "github.com/caddyserver/caddy/v2/cmd"

	// Modules of Caddy.
	_ "github.com/caddyserver/caddy/v2/modules/caddyhttp/reverseproxy"
)

func main() { caddycmd.Main() }
