package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// keyPair contains the paths of a certificate and its private key, in PEM.
type keyPair struct{ certificate, key string }

// newKeyPair writes a self-signed certificate for a host to files in dir.
func newKeyPair(dir, host string) (keyPair, error) {
	pair := keyPair{filepath.Join(dir, "certificate.pem"), filepath.Join(dir, "key.pem")}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return pair, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{host}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return pair, err
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return pair, err
	}
	for path, block := range map[string]*pem.Block{
		pair.certificate: {Type: "CERTIFICATE", Bytes: certificate}, pair.key: {Type: "PRIVATE KEY", Bytes: encoded},
	} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			return pair, err
		}
	}
	return pair, nil
}

// startCaddy starts Caddy with its standard reverse proxy. Its output, which is written to a file,
// contains the access log.
func startCaddy(ctx context.Context, machine *namespace, dir string, pair keyPair, port int, task string) (*process, error) {
	program := filepath.Join(dir, "caddy")
	build := exec.CommandContext(ctx, "go", "build", "-C", "test/bench/caddy", "-trimpath", "-buildvcs=false", "-o", program, ".")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile Caddy: %w: %s", err, bytes.TrimSpace(output))
	}
	config := filepath.Join(dir, "Caddyfile")
	// auto_https off: Caddy must not try to obtain a certificate.
	text := fmt.Sprintf(`{
	admin off
	auto_https off
	persist_config off
}
https://%s:%d {
	tls %s %s
	log {
		output stdout
	}
	reverse_proxy %s
}
`, routeHost, port, pair.certificate, pair.key, task)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}
	return machine.start(dir, "env", "XDG_DATA_HOME="+dir, "XDG_CONFIG_HOME="+dir, program, "run", "--adapter", "caddyfile", "--config", config)
}

// startNginx starts Debian's nginx as a proxy that keeps its connections to the task, as the other
// proxies do.
func startNginx(ctx context.Context, machine *namespace, dir string, pair keyPair, port int, task string) (*process, error) {
	const script = "test/bench/nginx.sh"
	get := exec.CommandContext(ctx, script)
	get.Stderr = os.Stderr
	if err := get.Run(); err != nil {
		return nil, fmt.Errorf("get nginx: %w", err)
	}
	path, err := exec.CommandContext(ctx, script, "--path").Output()
	if err != nil {
		return nil, fmt.Errorf("get nginx: %w", err)
	}
	text := fmt.Sprintf(`daemon off;
user root;
worker_processes auto;
pid nginx.pid;
events { worker_connections 1024; }
http {
	access_log nginx-access.log;
	client_body_temp_path body;
	proxy_temp_path proxy;
	fastcgi_temp_path fastcgi;
	uwsgi_temp_path uwsgi;
	scgi_temp_path scgi;
	keepalive_requests 1000000;
	upstream task {
		server %s;
		keepalive 64;
	}
	server {
		listen %d ssl http2;
		server_name %s;
		ssl_certificate %s;
		ssl_certificate_key %s;
		location / {
			proxy_pass http://task;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_set_header Host $host;
			proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
		}
	}
}
`, task, port, routeHost, pair.certificate, pair.key)
	config := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}
	return machine.start(dir, strings.TrimSpace(string(path)), "-p", dir, "-e", "stderr", "-c", config)
}

// run runs a program in the network namespace until it ends, and returns its output.
func (n *namespace) run(ctx context.Context, name string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, name, args...)
	var output bytes.Buffer
	command.Stdout, command.Stderr = &output, &output
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err := n.do(command.Start)
	if err == nil {
		err = command.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(name), err, strings.TrimSpace(output.String()))
	}
	return output.String(), nil
}
