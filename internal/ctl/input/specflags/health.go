package specflags

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// probes contains the flags that set a probe. A service has at most one probe.
var probes = []string{"health-cmd", "health-http", "health-tcp", "health-grpc"}

// prepareHealth checks the flags for health checks against each other and against the service,
// before they are applied. --no-healthcheck removes all other settings of the health check. A new
// probe turns the health check on again.
func prepareHealth(spec *warrenv1.ServiceSpec, given changes) error {
	// These are names of given flags: one that sets a probe, one that removes a probe, and the
	// first flag that sets anything in the health check.
	var probe, removed, other string
	for _, f := range fields {
		c, isGiven := given[f]
		if !isGiven || !strings.HasPrefix(f.Path, "task.health.") || f.Flag == "no-healthcheck" {
			continue
		}
		isProbe := slices.Contains(probes, f.Flag)
		switch {
		case isProbe && c.text() == "":
			removed = f.Flag
			continue
		case isProbe && probe != "":
			return fmt.Errorf("--%s and --%s: a service can have only one probe: remove one of these flags", probe, f.Flag)
		case isProbe:
			probe = f.Flag
		}
		if other == "" {
			other = f.Flag
		}
	}
	health := spec.GetTask().GetHealth()
	switch off := given[Lookup("no-healthcheck")].text(); {
	case off == "true" && other != "":
		return fmt.Errorf("--no-healthcheck and --%s contradict each other: remove one of them", other)
	case off == "true":
		spec.Task.Health = nil
		return nil
	case off == "" && probe == "" && other != "" && health.GetDisabled():
		return fmt.Errorf("--%s: the health check of the service is disabled: add a probe, or give --no-healthcheck=false to use the health check of the image", other)
	}
	if current := probeFlag(health); probe == "" && removed != "" && current != "" && given[Lookup(current)].Set == nil {
		return fmt.Errorf("--%s '': the service has another probe, which --%s '' removes", removed, current)
	}
	if probe != "" {
		return Lookup("no-healthcheck").Set(spec, "false")
	}
	return nil
}

// probeFlag returns the flag of the health check's probe, or an empty string.
func probeFlag(h *warrenv1.HealthCheck) string {
	for _, flag := range probes {
		if Lookup(flag).Get(&warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Health: h}}) != nil {
			return flag
		}
	}
	return ""
}

// finishHealth refuses TLS settings for an HTTP probe without TLS. If --health-tls is turned off,
// it removes the earlier TLS settings.
func finishHealth(spec *warrenv1.ServiceSpec, given changes) error {
	http := spec.GetTask().GetHealth().GetHttp()
	if http == nil || http.GetTls() {
		return nil
	}
	for _, flag := range []string{"health-tls-skip-verify", "health-server-name"} {
		if value := given[Lookup(flag)].text(); value != "" && value != "false" {
			return fmt.Errorf("--%s needs --health-tls", flag)
		}
	}
	if given[Lookup("health-tls")].Set != nil {
		http.TlsSkipVerify, http.ServerName = false, ""
	}
	return nil
}

// applyHTTPProbe changes the port and path of an HTTP probe and keeps its other settings.
func applyHTTPProbe(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	before := proto.CloneOf(spec.GetTask().GetHealth().GetHttp())
	if err := f.write(spec, c); err != nil {
		return err
	}
	if http := spec.GetTask().GetHealth().GetHttp(); http != nil && before != nil {
		before.Port, before.Path = http.GetPort(), http.GetPath()
		spec.Task.Health.Probe = &warrenv1.HealthCheck_Http{Http: before}
	}
	return nil
}

// applyGRPCProbe changes the port and service of a gRPC probe and keeps its TLS.
func applyGRPCProbe(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	tls := spec.GetTask().GetHealth().GetGrpc().GetTls()
	if err := f.write(spec, c); err != nil {
		return err
	}
	if grpc := spec.GetTask().GetHealth().GetGrpc(); grpc != nil {
		grpc.Tls = tls
	}
	return nil
}

// applyProbeTLS sets TLS for the two kinds of probe that have it.
func applyProbeTLS(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	health := spec.GetTask().GetHealth()
	if health.GetHttp() == nil && health.GetGrpc() == nil {
		return errors.New("--health-tls needs --health-http or --health-grpc")
	}
	probe := *f
	if health.GetGrpc() != nil {
		probe.Path = "task.health.grpc.tls"
	}
	return probe.write(spec, c)
}

func parseExecProbe(value string) (*warrenv1.ExecProbe, error) {
	if value == "" {
		return nil, nil
	}
	return &warrenv1.ExecProbe{Command: []string{value}, Shell: true}, nil
}

func formatExecProbe(p *warrenv1.ExecProbe) string { return strings.Join(p.GetCommand(), " ") }

func parseHTTPProbe(value string) (*warrenv1.HttpProbe, error) {
	if value == "" {
		return nil, nil
	}
	port, path, err := probeAddress(value, "8080/healthz")
	return &warrenv1.HttpProbe{Port: port, Path: path}, err
}

func formatHTTPProbe(p *warrenv1.HttpProbe) string { return fmt.Sprint(p.GetPort(), p.GetPath()) }

func parseTCPProbe(value string) (*warrenv1.TcpProbe, error) {
	if value == "" {
		return nil, nil
	}
	port, rest, err := probeAddress(value, "5432")
	if err == nil && rest != "" {
		err = errors.New("must be a port, such as 5432")
	}
	return &warrenv1.TcpProbe{Port: port}, err
}

func formatTCPProbe(p *warrenv1.TcpProbe) string { return strconv.FormatUint(uint64(p.GetPort()), 10) }

func parseGRPCProbe(value string) (*warrenv1.GrpcProbe, error) {
	if value == "" {
		return nil, nil
	}
	port, service, err := probeAddress(value, "9000/shop.Orders")
	return &warrenv1.GrpcProbe{Port: port, Service: strings.TrimPrefix(service, "/")}, err
}

func formatGRPCProbe(p *warrenv1.GrpcProbe) string {
	return strings.TrimSuffix(fmt.Sprintf("%d/%s", p.GetPort(), p.GetService()), "/")
}

// probeAddress splits PORT[/REST] or :PORT[/REST]. The returned rest begins with its slash.
func probeAddress(value, example string) (port uint32, rest string, err error) {
	number := strings.TrimPrefix(value, ":")
	if at := strings.IndexByte(number, '/'); at >= 0 {
		number, rest = number[:at], number[at:]
	}
	n, err := strconv.ParseUint(number, 10, 16)
	if err != nil || n == 0 {
		return 0, "", fmt.Errorf("must begin with a port from 1 to 65535, such as %s", example)
	}
	return uint32(n), rest, nil
}

// header is a header of an HTTP request, written NAME:VALUE.
var header = converted(func(s string) (string, error) {
	name, value, ok := strings.Cut(s, ":")
	if !ok || name == "" || strings.ContainsFunc(name, unicode.IsSpace) {
		return "", errors.New("must be NAME:VALUE, such as Host:shop.example")
	}
	return name + ": " + strings.TrimSpace(value), nil
})

// formatProbe returns a description of the probe in one line.
func formatProbe(h *warrenv1.HealthCheck) string {
	tls := func(on, unverified bool) string {
		switch {
		case on && unverified:
			return ", TLS with any certificate"
		case on:
			return ", TLS"
		}
		return ""
	}
	switch p := h.GetProbe().(type) {
	case *warrenv1.HealthCheck_Http:
		return fmt.Sprintf("HTTP %s %s on port %d", cmp.Or(p.Http.GetMethod(), "GET"), cmp.Or(p.Http.GetPath(), "/"), p.Http.GetPort()) +
			tls(p.Http.GetTls(), p.Http.GetTlsSkipVerify())
	case *warrenv1.HealthCheck_Tcp:
		return fmt.Sprintf("TCP on port %d", p.Tcp.GetPort())
	case *warrenv1.HealthCheck_Grpc:
		service := ""
		if p.Grpc.GetService() != "" {
			service = ", service " + p.Grpc.GetService()
		}
		return fmt.Sprintf("gRPC on port %d", p.Grpc.GetPort()) + service + tls(p.Grpc.GetTls(), true)
	case *warrenv1.HealthCheck_Exec:
		if p.Exec.GetShell() {
			return "shell command: " + strings.Join(p.Exec.GetCommand(), " ")
		}
		var words []string
		for _, w := range p.Exec.GetCommand() {
			words = append(words, quoted(protoreflect.ValueOfString(w)))
		}
		return "command: " + strings.Join(words, " ")
	}
	if h.GetDisabled() {
		return "disabled, also the HEALTHCHECK of the image"
	}
	return "the HEALTHCHECK of the image, if it has one"
}
