package specs

import (
	"bufio"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"path"
	"regexp"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// BackupFolder is the folder that managers can write to without further configuration: their
// systemd unit creates it (StateDirectory= in warren-manager.service).
const BackupFolder = "/var/lib/warren/backups"

const defaultKeptBackups = 14

// bucketName matches the names that S3 accepts
// (https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucketnamingrules.html).
var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)

// BackupOf returns the settings for the backups that a schedule creates, or nil if the schedule
// starts jobs.
func BackupOf(spec *warrenv1.ScheduleSpec) *warrenv1.ScheduledBackup {
	if b := spec.GetClusterBackup(); b != nil {
		return b
	}
	if b := spec.GetStackBackup(); b != nil {
		return b.GetBackup()
	}
	return spec.GetVolumeBackup().GetBackup()
}

// KeptBackups returns how many backups a schedule keeps.
func KeptBackups(b *warrenv1.ScheduledBackup) int {
	if b.GetKeep() == 0 {
		return defaultKeptBackups
	}
	return int(b.GetKeep())
}

// LostCopy explains why the managers have paused a schedule that saves a volume. It returns "" if
// they have not.
func LostCopy(schedule *warrenv1.Schedule) string {
	lost := schedule.GetLostCopy()
	if lost == nil || !schedule.GetSpec().GetPaused() {
		return ""
	}
	on := ""
	if lost.GetNode() != "" {
		on = " on node " + lost.GetNode()
	}
	return fmt.Sprintf("the copy of volume %s that it saved%s is lost, and node %s has begun with an empty one", schedule.GetSpec().GetVolumeBackup().GetVolume(), on, lost.GetNewNode())
}

// S3Location splits s3://BUCKET/PREFIX. The prefix has no slash at its beginning and its end. ok is
// false if `to` is a folder.
func S3Location(to string) (bucket, prefix string, ok bool) {
	rest, ok := strings.CutPrefix(to, "s3://")
	bucket, prefix, _ = strings.Cut(rest, "/")
	return bucket, strings.Trim(prefix, "/"), ok
}

// CheckBackup returns the values in a schedule's backup that cannot work. The fields of the
// problems are relative to the ScheduledBackup.
func CheckBackup(b *warrenv1.ScheduledBackup) []reason.Problem {
	var problems []reason.Problem
	add := func(field, message string) {
		problems = append(problems, reason.Problem{Rule: "backup." + field, Field: field, Message: message})
	}
	bucket, _, s3 := S3Location(b.GetTo())
	switch {
	case s3 && !bucketName.MatchString(bucket):
		add("to", "must be s3://BUCKET or s3://BUCKET/PREFIX, with a bucket name of 3 to 63 lower-case letters, digits, dots and dashes")
	case !s3 && (!path.IsAbs(b.GetTo()) || path.Clean(b.GetTo()) == "/"):
		add("to", "must be the absolute path of a folder on the managers, such as "+BackupFolder+", or s3://BUCKET/PREFIX")
	case !s3 && isPrivate(b.GetTo()):
		add("to", "cannot be "+path.Clean(b.GetTo())+": systemd gives the manager its own folder there, and deletes it when the manager stops: use "+BackupFolder)
	case s3 && b.GetS3().GetCredentialsSecret() == "":
		add("s3.credentials_secret", "must name the secret with the credentials of the S3 server")
	case !s3 && b.GetS3() != nil:
		add("s3", "has no effect, because the backups go to a folder")
	}
	if endpoint := b.GetS3().GetEndpoint(); endpoint != "" {
		u, err := url.Parse(endpoint)
		if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
			add("s3.endpoint", "must be the URL of the S3 server without a path, such as https://s3.eu-central-1.amazonaws.com")
		}
	}
	return problems
}

// isPrivate reports whether a folder is private to the manager. Instead of /tmp and /var/tmp,
// systemd gives the manager empty folders of its own, and deletes them with their files when the
// manager stops (PrivateTmp= in warren-manager.service). Subfolders need no check: they are missing
// in the manager's own folders, so a backup to such a subfolder fails and is not lost without
// notice.
func isPrivate(folder string) bool {
	folder = path.Clean(folder)
	return folder == "/tmp" || folder == "/var/tmp"
}

// ScheduleSecrets yields the ids of the secrets and configs that the runs of a schedule use.
func ScheduleSecrets(spec *warrenv1.ScheduleSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, u := range spec.GetJob().GetTask().GetContainer().GetSecrets() {
			if !yield(SecretID(u.GetKind(), u.GetName())) {
				return
			}
		}
		for id := range BackupSecrets(spec) {
			if !yield(id) {
				return
			}
		}
	}
}

// BackupSecrets yields the ids of the secrets that protect the backups of a schedule.
func BackupSecrets(spec *warrenv1.ScheduleSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		b := BackupOf(spec)
		for _, name := range []string{b.GetPassphraseSecret(), b.GetS3().GetCredentialsSecret()} {
			if name != "" && !yield(SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)) {
				return
			}
		}
	}
}

// S3Credentials identify a user of an S3 server.
type S3Credentials struct {
	AccessKeyID, SecretAccessKey string
	// SessionToken is empty unless the credentials are temporary.
	SessionToken string
}

// ParseS3Credentials reads ACCESS_KEY_ID:SECRET_ACCESS_KEY, or a file in the format of
// ~/.aws/credentials. If such a file has several profiles, the profile default is used. Its error
// contains no part of the text.
func ParseS3Credentials(text string) (S3Credentials, error) {
	if id, secret, ok := strings.Cut(strings.TrimSpace(text), ":"); ok && id != "" && secret != "" && !strings.ContainsAny(id, "=[") && !strings.ContainsAny(id+secret, " \t\r\n") {
		return S3Credentials{AccessKeyID: id, SecretAccessKey: secret}, nil
	}
	profiles := map[string]*S3Credentials{}
	profile := "default"
	lines := bufio.NewScanner(strings.NewReader(text))
	for lines.Scan() {
		line := strings.TrimSpace(lines.Text())
		if strings.HasPrefix(line, "[") {
			profile = strings.TrimSpace(strings.Trim(line, "[]"))
			continue
		}
		key, value, _ := strings.Cut(line, "=")
		value = strings.TrimSpace(value)
		at := profiles[profile]
		if at == nil {
			at = &S3Credentials{}
		}
		switch strings.ToLower(strings.TrimSpace(key)) {
		case "aws_access_key_id":
			at.AccessKeyID = value
		case "aws_secret_access_key":
			at.SecretAccessKey = value
		case "aws_session_token":
			at.SessionToken = value
		default:
			continue
		}
		profiles[profile] = at
	}
	found := profiles["default"]
	if found == nil && len(profiles) == 1 {
		for _, found = range profiles {
		}
	}
	if found == nil || found.AccessKeyID == "" || found.SecretAccessKey == "" {
		return S3Credentials{}, errors.New("the credentials of the S3 server must have the form ACCESS_KEY_ID:SECRET_ACCESS_KEY, " +
			"or that of ~/.aws/credentials with a profile named default")
	}
	return *found, nil
}

// SharedBackupSecrets returns a warning for each program that receives a secret of a schedule's
// backups. Earlier versions of Warren accepted this. `programs` yields the templates of all
// services and schedules, with names such as "service web" and "schedule report".
func SharedBackupSecrets(schedule *warrenv1.ScheduleSpec, programs iter.Seq2[string, *warrenv1.TaskSpec]) (warnings []string) {
	for id := range BackupSecrets(schedule) {
		for who, task := range programs {
			if !UsesSecret(task, id) {
				continue
			}
			_, secret, _ := strings.Cut(id, "/")
			kind, name, _ := strings.Cut(who, " ")
			warnings = append(warnings, fmt.Sprintf("secret %s protects the backups of schedule %s, but operators can read it in the tasks of %s: run `warrenctl %s update --secret-rm %[1]s %[5]s`, and then give the secret a new value with `warrenctl secret update %[1]s`",
				secret, schedule.GetName(), who, kind, name))
		}
	}
	return warnings
}
