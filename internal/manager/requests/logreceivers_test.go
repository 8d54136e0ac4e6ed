package requests_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// loggingStack returns a deploy of the stack shop, whose secret shop_key has the value `key`. `log` is a
// log driver followed by its options, separated by semicolons.
func loggingStack(key, log string) *warrenv1.DeployStackRequest {
	words := strings.Split(log, ";")
	driver, _ := logdriver.ByName(words[0])
	options := map[string]string{}
	for _, option := range words[1:] {
		name, value, _ := strings.Cut(option, "=")
		options[name] = value
	}
	return StackOf(key, Spec("shop_web", WithKey, func(s *warrenv1.ServiceSpec) { s.Task.Log = &warrenv1.LogOptions{Driver: driver, Options: options} }))
}

func TestNewLogReceiverNeedsOperatorOfCluster(t *testing.T) {
	for log, origin := range map[string]string{
		"loki;loki-url=http://jo:hunter2@logs.test:9/hunter3":   "http://logs.test:9",
		"syslog;syslog-address=udp://logs.test:514":             "udp://logs.test:514",
		"gelf;gelf-address=tcp://logs.test:12201":               "tcp://logs.test:12201",
		"fluentd;fluentd-address=logs.test:24224":               "tcp://logs.test:24224",
		"splunk;splunk-url=https://logs.test;splunk-token=abcd": "https://logs.test",
		"otlp;otlp-endpoint=http://logs.test:4318":              "http://logs.test:4318",
		"fluentd": "tcp://127.0.0.1:24224",
		"syslog":  "unix:///dev/log",
	} {
		t.Run(log, func(t *testing.T) {
			s := ServeSecrets(t, statetest.Node("n1"))
			root := s.Caller
			s.AsStackUser(StackDeployer)
			for _, dryRun := range []bool{true, false} {
				req := loggingStack("k", log)
				req.DryRun = dryRun
				_, err := s.Deploy(req)
				Refused(t, err, connect.CodePermissionDenied, "new address ("+origin+")", "ask an operator")
			}
			s.Caller = root
			s.As(OperatorRole)
			if _, err := s.Deploy(loggingStack("k", log)); err != nil {
				t.Fatal(err)
			}
			s.AsStackUser(StackDeployer)
			if _, err := s.Deploy(loggingStack("k2", log+";tag=new")); err != nil {
				t.Errorf("a stored address: %v", err)
			}
		})
	}
}

func TestStackUserChangesStoredLogReceiver(t *testing.T) {
	const (
		plain      = "loki;loki-url=http://logs.test/push"
		password   = `loki;loki-url=http://jo:{{secret "shop_key"}}@logs.test/push`
		secretHost = `loki;loki-url=http://{{secret "shop_key"}}/push`
		proxy      = plain + ";loki-proxy-url=http://proxy.test"
	)
	for name, c := range map[string]struct{ stored, next, key, refused string }{
		"port":                  {plain, "loki;loki-url=http://logs.test:81/push", "k", "new address"},
		"path":                  {plain, "loki;loki-url=http://logs.test/admin", "k", "new address"},
		"driver":                {plain, "otlp;otlp-endpoint=http://logs.test/push", "k", "new address"},
		"new proxy":             {plain, proxy, "k", "new address"},
		"removed proxy":         {proxy, plain, "k", "new address"},
		"value of a host":       {secretHost, secretHost, "other.test", "new address"},
		"socket":                {plain, "fluentd;fluentd-address=unix:///run/other.sock", "k", "/run/other.sock"},
		"file":                  {plain, plain + ";loki-tls-ca-file=/etc/other.pem", "k", "log driver with /etc/other.pem"},
		"same value of a host":  {secretHost, secretHost + ";tag=new", "k", ""},
		"new password":          {plain, password, "k", ""},
		"value of the password": {password, password, "k2", ""},
		"journald":              {plain, "journald", "k", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := ServeSecrets(t, statetest.Node("n1"))
			if _, err := s.Deploy(loggingStack("k", c.stored)); err != nil {
				t.Fatal(err)
			}
			s.AsStackUser(StackOperator)
			_, err := s.Deploy(loggingStack(c.key, c.next))
			if c.refused != "" {
				Refused(t, err, connect.CodePermissionDenied, c.refused)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestLogReceiverRuleCoversSecretsAndSchedules(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	if _, err := s.Deploy(loggingStack("logs.test", `loki;loki-url=http://{{secret "shop_key"}}/push`)); err != nil {
		t.Fatal(err)
	}
	s.AsStackUser(StackOperator)
	_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "shop_key", Value: []byte("other.test")})
	Refused(t, err, connect.CodePermissionDenied, "new address (http://SECRET)")

	req := StackOf("logs.test")
	req.Spec.Schedules = []*warrenv1.ScheduleSpec{Nightly(func(s *warrenv1.ScheduleSpec) {
		s.Name = "shop_report"
		s.GetJob().Networks = []*warrenv1.NetworkAttachment{{Network: "shop_default"}}
		s.GetJob().Task.Log = &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_FLUENTD}
	})}
	_, err = s.Deploy(req)
	Refused(t, err, connect.CodePermissionDenied, "shop_report may not send its logs to a new address")
}

func TestStackUserRollsBackToEarlierLogReceiver(t *testing.T) {
	for earlier, allowed := range map[string]bool{"http://logs.test/push": true, `http://{{secret "shop_key"}}/push`: false} {
		s := ServeSecrets(t, statetest.Node("n1"))
		for _, url := range []string{earlier, "http://other.test/push"} {
			if _, err := s.Deploy(loggingStack("k", "loki;loki-url="+url)); err != nil {
				t.Fatal(err)
			}
		}
		s.AsStackUser(StackOperator)
		_, err := Call(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "shop_web"})
		if !allowed {
			Refused(t, err, connect.CodePermissionDenied, "new address")
		} else if err != nil {
			t.Error(err)
		}
	}
}
