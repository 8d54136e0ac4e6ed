package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// regularBackup has the flags that create a schedule, which writes backups regularly.
type regularBackup struct {
	Schedule string `group:"Regular backups" help:"Write backups regularly: @hourly, @daily, @weekly, '@every 10m', or five fields as in crontab(5), such as '0 3 * * *'." placeholder:"TIMES"`
	Timezone string `aliases:"time-zone" group:"Regular backups" help:"Time zone of --schedule, such as Europe/Berlin (default UTC)." placeholder:"ZONE"`
	To       string `group:"Regular backups" help:"Where the managers write the backups: a folder, such as /var/lib/warren/backups, or s3://BUCKET/PREFIX." placeholder:"DIR|URL"`
	Keep     uint32 `group:"Regular backups" help:"Number of backups to keep; older ones are deleted (default 14)." placeholder:"N"`
	Name     string `group:"Regular backups" help:"Name of the schedule (default: cluster-backup or backup-VOLUME)." placeholder:"NAME"`

	PassphraseSecret string `group:"Regular backups" help:"Existing secret with the passphrase, instead of --passphrase-file." placeholder:"SECRET"`

	S3Endpoint          string `name:"s3-endpoint" group:"Regular backups" help:"URL of the S3 server (default: Amazon's)." placeholder:"URL"`
	S3Region            string `name:"s3-region" group:"Regular backups" help:"Region of the bucket, if the S3 server has regions." placeholder:"REGION"`
	S3CredentialsFile   string `name:"s3-credentials-file" type:"existingfile" group:"Regular backups" help:"File with ACCESS_KEY_ID:SECRET_ACCESS_KEY, or in the format of ~/.aws/credentials (default: the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)." placeholder:"PATH"`
	S3CredentialsSecret string `name:"s3-credentials-secret" group:"Regular backups" help:"Existing secret with the credentials, instead of a file." placeholder:"SECRET"`
}

// check returns an error if flags are missing or contradict each other. file is the file for a
// single backup, or "".
func (b *regularBackup) check(file string, force bool) error {
	switch {
	case b.Schedule == "" && (*b != regularBackup{}):
		return failure.Usagef("--to and the other flags for regular backups need --schedule, such as --schedule @daily")
	case b.Schedule == "" && file == "":
		return failure.Usagef("expected a file for the backup, or --schedule and --to for regular backups")
	case b.Schedule == "":
		return nil
	case file != "":
		return failure.Usagef("%s: the managers write regular backups: give a folder on the managers or a bucket with --to, and no file", file)
	case force:
		return failure.Usagef("--force has no effect on regular backups: each has its own name")
	case b.To == "":
		return failure.Usagef("--schedule needs --to with a folder on the managers, such as %s, or with s3://BUCKET/PREFIX", specs.BackupFolder)
	}
	return nil
}

// create creates the schedule and its secrets. action completes the spec.
func (b *regularBackup) create(ctx context.Context, s *Session, p newPassphrase, name string, action func(*warrenv1.ScheduleSpec, *warrenv1.ScheduledBackup)) error {
	if b.Name != "" {
		name = b.Name
	}
	// The default name contains the name of the volume, which can be longer.
	if !specs.IsName(name) || len(name) > longestSchedule {
		return failure.Usagef("the schedule cannot be named %q: choose a name with --name, of at most %d characters of a-z, 0-9, - and _, starting and ending with a letter or digit", name, longestSchedule)
	}
	if _, err := cron.Parse(b.Schedule, ""); err != nil {
		return failure.Usagef("--schedule: %w", err)
	}
	to := &warrenv1.ScheduledBackup{To: b.To, Keep: b.Keep, PassphraseSecret: b.PassphraseSecret}
	secrets := secretWriter{session: s}
	if _, _, s3 := specs.S3Location(b.To); s3 {
		to.S3 = &warrenv1.S3Settings{Endpoint: b.S3Endpoint, Region: b.S3Region, CredentialsSecret: b.S3CredentialsSecret}
		if b.S3CredentialsSecret == "" {
			credentials, err := b.credentials(ctx, s)
			if err != nil {
				return err
			}
			to.S3.CredentialsSecret = secrets.add(name+"-s3", credentials)
		}
	} else if b.S3Endpoint+b.S3Region+b.S3CredentialsFile+b.S3CredentialsSecret != "" {
		return failure.Usagef("the flags --s3-… need --to s3://BUCKET/PREFIX")
	}
	for _, problem := range specs.CheckBackup(to) {
		flag := map[string]string{"to": "--to " + b.To, "s3.endpoint": "--s3-endpoint " + b.S3Endpoint}[problem.Field]
		return failure.Usagef("%s: %s", flag, problem.Message)
	}
	if b.PassphraseSecret == "" {
		passphrase, err := p.choose(ctx, s, true)
		if err != nil {
			return err
		}
		to.PassphraseSecret = secrets.add(name+"-passphrase", passphrase)
	} else if p.given() {
		return failure.Usagef("give --passphrase-secret or a new passphrase, not both")
	}
	spec := &warrenv1.ScheduleSpec{Name: name, Cron: b.Schedule, Timezone: b.Timezone}
	action(spec, to)

	// Do not replace the secrets of an existing schedule.
	_, err := s.Schedules.GetSchedule(ctx, &warrenv1.GetScheduleRequest{Name: name})
	if err == nil {
		return fmt.Errorf("schedule %s already exists: choose another name with --name, or delete it with `warrenctl schedule rm %s`", name, name)
	}
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	if err := secrets.write(ctx); err != nil {
		return errors.Join(err, secrets.undo(ctx))
	}
	res, err := s.Schedules.CreateSchedule(ctx, &warrenv1.CreateScheduleRequest{Spec: spec})
	if err != nil {
		return errors.Join(err, secrets.undo(ctx))
	}
	s.warn(res.GetWarnings())
	s.showNextRuns(res.GetSchedule())
	s.Err.Printf("Keep the passphrase outside of the cluster too: without it, nobody can restore the backups.")
	s.Err.Printf("To write the first backup now, run `warrenctl schedule run --wait %s`.", name)
	return s.print(name)
}

// credentials returns the credentials of the S3 server from a file, the environment or a person at
// a terminal.
func (b *regularBackup) credentials(ctx context.Context, s *Session) (text string, err error) {
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	switch {
	case b.S3CredentialsFile != "":
		f, err := os.Open(b.S3CredentialsFile)
		if err != nil {
			return "", fmt.Errorf("read the credentials: %w", err)
		}
		defer f.Close()
		file, err := io.ReadAll(io.LimitReader(f, maxValueBytes))
		if err != nil {
			return "", fmt.Errorf("read the credentials: %w", err)
		}
		text = string(file)
	case id != "" && secret != "":
		text = "aws_access_key_id=" + id + "\naws_secret_access_key=" + secret + "\naws_session_token=" + os.Getenv("AWS_SESSION_TOKEN")
	case s.terminal() == nil:
		return "", failure.Usagef("the S3 server needs credentials: give --s3-credentials-file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	default:
		if id, err = s.answer(ctx, "Access key ID:"); err == nil {
			secret, err = s.secret(ctx, "Secret access key")
		}
		if err != nil {
			return "", err
		}
		text = strings.TrimSpace(id) + ":" + strings.TrimSpace(secret)
	}
	parsed, err := specs.ParseS3Credentials(text)
	if err != nil {
		return "", failure.AsUsage(err)
	}
	if parsed.SessionToken != "" {
		return "", failure.Usagef("the credentials are temporary, because they have a session token: regular backups need permanent ones, or a secret that you update in time (--s3-credentials-secret)")
	}
	return parsed.AccessKeyID + ":" + parsed.SecretAccessKey, nil
}

// secretWriter creates secrets together, and removes them again if a later step fails.
type secretWriter struct {
	session *Session
	secrets []*warrenv1.CreateSecretRequest
	created []string
}

// add adds a secret to the list of secrets that the method `write` creates. It returns the secret's
// name.
func (w *secretWriter) add(name, value string) string {
	w.secrets = append(w.secrets, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: secretKind, Name: name, ForBackups: true}, Value: []byte(value)})
	return name
}

// write creates the secrets. If a secret already exists, for example because a deleted schedule has
// left it, it gets the new value. The method changes nothing if a service or another schedule uses
// one of the secrets.
func (w *secretWriter) write(ctx context.Context) error {
	for _, req := range w.secrets {
		if err := w.checkUnused(ctx, req.GetSpec().GetName()); err != nil {
			return err
		}
	}
	for _, req := range w.secrets {
		name := req.GetSpec().GetName()
		_, err := w.session.Secrets.CreateSecret(ctx, req)
		switch connect.CodeOf(err) {
		case connect.CodeAlreadyExists:
			_, err = w.session.Secrets.UpdateSecret(ctx, &warrenv1.UpdateSecretRequest{Kind: secretKind, Name: name, Value: req.GetValue()})
		default:
			if err == nil {
				w.created = append(w.created, name)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkUnused returns an error if a service or a schedule uses the secret with this name. A new
// value would restart the tasks of the service, and encrypt the backups of the schedule with a
// passphrase that their owner does not have.
func (w *secretWriter) checkUnused(ctx context.Context, name string) error {
	res, err := w.session.Secrets.GetSecret(ctx, &warrenv1.GetSecretRequest{Kind: secretKind, Name: name})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	users := res.GetEntry().GetServices()
	schedules, err := schedules.all(ctx, w.session)
	if err != nil {
		return err
	}
	for _, schedule := range schedules {
		for id := range specs.ScheduleSecrets(schedule.GetSpec()) {
			if id == specs.SecretID(secretKind, name) {
				users = append(users, schedule.GetSpec().GetName())
				break
			}
		}
	}
	if len(users) > 0 {
		return fmt.Errorf("secret %s already exists, and is used by %s: choose another name for the schedule with --name", name, strings.Join(users, ", "))
	}
	return nil
}

// undo removes the secrets that the method `write` has created.
func (w *secretWriter) undo(ctx context.Context) error {
	return forEach(w.created, func(name string) error {
		_, err := w.session.Secrets.DeleteSecret(ctx, &warrenv1.DeleteSecretRequest{Kind: secretKind, Name: name})
		return err
	})
}
