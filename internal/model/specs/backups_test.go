package specs

import (
	"slices"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestParseS3Credentials(t *testing.T) {
	file := "[other]\naws_access_key_id = no\naws_secret_access_key = no\n[default]\r\naws_access_key_id=AKIA\r\naws_secret_access_key = a+/b=\r\n"
	for name, c := range map[string]struct {
		text string
		want S3Credentials
	}{
		"one line":          {"AKIA:a+/b\n", S3Credentials{"AKIA", "a+/b", ""}},
		"profile default":   {file, S3Credentials{"AKIA", "a+/b=", ""}},
		"only profile":      {"[backup]\naws_access_key_id=x\naws_secret_access_key=y\naws_session_token=z", S3Credentials{"x", "y", "z"}},
		"environment":       {"AWS_ACCESS_KEY_ID=x\nAWS_SECRET_ACCESS_KEY=y:z\n", S3Credentials{"x", "y:z", ""}},
		"several, none fit": {"[a]\naws_access_key_id=x\n[b]\naws_access_key_id=hidden\n", S3Credentials{}},
		"half":              {"hidden", S3Credentials{}},
		"empty key":         {"AKIA:", S3Credentials{}},
	} {
		got, err := ParseS3Credentials(c.text)
		if got != c.want || (err != nil) != (c.want == S3Credentials{}) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
		if err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: the error shows the credentials: %v", name, err)
		}
	}
}

func TestInvalidScheduledBackupRefused(t *testing.T) {
	s3 := func(to, endpoint string) *warrenv1.ScheduledBackup {
		return &warrenv1.ScheduledBackup{To: to, S3: &warrenv1.S3Settings{Endpoint: endpoint, CredentialsSecret: "c"}}
	}
	for _, c := range []struct {
		backup *warrenv1.ScheduledBackup
		want   string // the field of the problem
	}{
		{&warrenv1.ScheduledBackup{To: "/srv/backups"}, ""},
		{&warrenv1.ScheduledBackup{To: "backups"}, "to"},
		{&warrenv1.ScheduledBackup{To: "/../"}, "to"},
		{&warrenv1.ScheduledBackup{To: "/tmp/"}, "to"}, // deleted when the manager stops
		{&warrenv1.ScheduledBackup{To: "/var/tmp"}, "to"},
		{&warrenv1.ScheduledBackup{To: "s3://bucket"}, "s3.credentials_secret"},
		{s3("s3://bucket/a/b/", ""), ""},
		{s3("s3://Bucket", ""), "to"},
		{s3("s3:///prefix", ""), "to"},
		{s3("/srv/backups", ""), "s3"},
		{s3("s3://bucket", "http://10.0.0.1:9000/"), ""},
		{s3("s3://bucket", "10.0.0.1:9000"), "s3.endpoint"},
		{s3("s3://bucket", "https://host/bucket"), "s3.endpoint"},
	} {
		var fields []string
		for _, p := range CheckBackup(c.backup) {
			fields = append(fields, p.Field)
		}
		if strings.Join(fields, " ") != c.want {
			t.Errorf("%v: problems with %q, want %q", c.backup, fields, c.want)
		}
	}
}

func TestListSecretsOfSchedule(t *testing.T) {
	backup := &warrenv1.ScheduledBackup{PassphraseSecret: "phrase", S3: &warrenv1.S3Settings{CredentialsSecret: "s3"}}
	job := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Secrets: []*warrenv1.SecretUse{{Name: "db"}}}}}
	secret := func(name string) string { return SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name) }
	for _, c := range []struct {
		spec *warrenv1.ScheduleSpec
		want []string
	}{
		{&warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: backup}}, []string{secret("phrase"), secret("s3")}},
		{&warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{Backup: backup}}}, []string{secret("phrase"), secret("s3")}},
		{&warrenv1.ScheduleSpec{Action: &warrenv1.ScheduleSpec_Job{Job: job}}, []string{secret("db")}},
	} {
		if got := slices.Collect(ScheduleSecrets(c.spec)); !slices.Equal(got, c.want) {
			t.Errorf("%v: got %q", c.spec, got)
		}
	}
}
