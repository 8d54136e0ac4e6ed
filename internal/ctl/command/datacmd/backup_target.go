package datacmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// targetTimeout limits calls that read a whole target, or walk over the files of volumes.
const targetTimeout = 10 * time.Minute

// TargetFlags are the flags that give the managers access to a folder or bucket with backups.
type TargetFlags struct {
	PassphraseSecret string `help:"Existing secret with the passphrase, instead of --passphrase-file." placeholder:"SECRET"`

	S3Endpoint          string `name:"s3-endpoint" help:"URL of the S3 server (default: Amazon's)." placeholder:"URL"`
	S3Region            string `name:"s3-region" help:"Region of the bucket, if the S3 server has regions." placeholder:"REGION"`
	S3CredentialsFile   string `name:"s3-credentials-file" type:"existingfile" help:"File with the S3 credentials. Write ACCESS_KEY_ID:SECRET_ACCESS_KEY, or use the format of ~/.aws/credentials (default: the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)." placeholder:"PATH"`
	S3CredentialsSecret string `name:"s3-credentials-secret" help:"Existing secret with the credentials, instead of a file." placeholder:"SECRET"`
}

// locate returns the target `to`, which is the value of a flag, without a new passphrase. Settings that
// the user has not given come from `old`, which can be nil.
func (f *TargetFlags) locate(
	ctx context.Context, s *command.Session, flag, to string, old *warrenv1.ScheduledBackup,
) (target *warrenv1.BackupSource, err error) {
	target = &warrenv1.BackupSource{
		To: cmp.Or(to, old.GetTo()), PassphraseSecret: cmp.Or(f.PassphraseSecret, old.GetPassphraseSecret()),
	}
	if _, _, s3 := specs.S3Location(target.GetTo()); s3 {
		was := old.GetS3()
		target.S3 = &warrenv1.S3Settings{
			Endpoint: cmp.Or(f.S3Endpoint, was.GetEndpoint()), Region: cmp.Or(f.S3Region, was.GetRegion()),
			CredentialsSecret: cmp.Or(f.S3CredentialsSecret, was.GetCredentialsSecret()),
		}
		// The variables may be set for another purpose, so they replace stored keys only together with --to.
		given := f.S3CredentialsFile != "" || to != "" && os.Getenv("AWS_ACCESS_KEY_ID") != ""
		if f.S3CredentialsSecret == "" && (was == nil || given) {
			target.S3.CredentialsSecret = ""
			if target.S3Credentials, err = f.credentials(ctx, s); err != nil {
				return nil, err
			}
		}
	} else if f.S3Endpoint+f.S3Region+f.S3CredentialsFile+f.S3CredentialsSecret != "" {
		return nil, failure.Usagef("the flags --s3-… need %s s3://BUCKET/PREFIX", flag)
	}
	flags := map[string]string{"to": flag + " " + to, "s3.endpoint": "--s3-endpoint " + f.S3Endpoint}
	for _, problem := range specs.CheckBackup(&warrenv1.ScheduledBackup{To: target.GetTo(), S3: target.GetS3()}) {
		if wrong, ok := flags[problem.Field]; ok {
			return nil, failure.Usagef("%s: %s", wrong, problem.Message)
		}
	}
	return target, nil
}

// forSchedule is like locate, and also chooses the passphrase for the backups of a schedule.
func (f *TargetFlags) forSchedule(
	ctx context.Context, s *command.Session, p command.NewPassphraseFlags, to string, old *warrenv1.ScheduledBackup,
) (*warrenv1.BackupSource, error) {
	target, err := f.locate(ctx, s, "--to", to, old)
	switch {
	case err != nil:
		return nil, err
	case strings.Contains(target.GetS3Credentials(), sessionToken):
		return nil, failure.Usagef("the credentials are temporary, because they have a session token: " +
			"regular backups need permanent ones, or a secret that you update in time (--s3-credentials-secret)")
	case f.PassphraseSecret != "" && p.Given():
		return nil, failure.Usagef("give --passphrase-secret or a new passphrase, not both")
	case target.GetPassphraseSecret() == "" || p.Given():
		target.PassphraseSecret = ""
		target.Passphrase, err = p.Choose(ctx, s, true)
	}
	return target, err
}

// storedTarget returns a target as the schedule `name` stores it, and adds its new values to the secrets.
func storedTarget(t *warrenv1.BackupSource, name string, secrets *command.SecretWriter) *warrenv1.ScheduledBackup {
	to := &warrenv1.ScheduledBackup{To: t.GetTo(), S3: proto.CloneOf(t.GetS3()), PassphraseSecret: t.GetPassphraseSecret()}
	if t.GetS3Credentials() != "" {
		to.S3.CredentialsSecret = secrets.Add(name+"-s3", t.GetS3Credentials())
	}
	if t.GetPassphrase() != "" {
		to.PassphraseSecret = secrets.Add(name+"-passphrase", t.GetPassphrase())
	}
	return to
}

// SourceFlags name backups that no schedule of the cluster knows.
type SourceFlags struct {
	From string `help:"Read the backups in this bucket, or folder of the managers. Default: the targets of the stack's schedules." placeholder:"DIR|URL"`
	command.PassphraseFlag
	TargetFlags
}

// source returns nil without --from.
func (f *SourceFlags) source(ctx context.Context, s *command.Session) (*warrenv1.BackupSource, error) {
	switch {
	case *f == SourceFlags{}:
		return nil, nil
	case f.From == "":
		return nil, failure.Usagef("the passphrase and the flags --s3-… need --from: the managers have those of the stack's schedules")
	case f.PassphraseSecret != "" && f.PassphraseFile != "":
		return nil, failure.Usagef("give --passphrase-secret or --passphrase-file, not both")
	}
	from, err := f.locate(ctx, s, "--from", f.From, nil)
	if err == nil && f.PassphraseSecret == "" {
		from.Passphrase, err = f.Ask(ctx, s)
		from.Passphrase = texts.Decode([]byte(from.GetPassphrase())) // an editor may have added a byte order mark
	}
	return from, err
}

// sessionToken begins the line that only temporary credentials have.
const sessionToken = "\naws_session_token="

// credentials returns the credentials of the S3 server from a file, the environment or a person at
// a terminal.
func (f *TargetFlags) credentials(ctx context.Context, s *command.Session) (text string, err error) {
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	switch {
	case f.S3CredentialsFile != "":
		opened, err := os.Open(f.S3CredentialsFile)
		if err != nil {
			return "", fmt.Errorf("read the credentials: %w", err)
		}
		defer opened.Close()
		file, err := io.ReadAll(io.LimitReader(opened, maxValueBytes))
		if err != nil {
			return "", fmt.Errorf("read the credentials: %w", err)
		}
		text = texts.Decode(file)
	case id != "" && secret != "":
		text = "aws_access_key_id=" + id + "\naws_secret_access_key=" + secret + sessionToken + os.Getenv("AWS_SESSION_TOKEN")
	case s.InputTerminal() == nil:
		return "", failure.Usagef("the S3 server needs credentials: give --s3-credentials-file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	default:
		if id, err = s.Ask(ctx, "Access key ID:"); err == nil {
			secret, err = s.AskSecret(ctx, "Secret access key")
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
	if strings.ContainsAny(parsed.AccessKeyID, "\"' \t") || strings.ContainsAny(parsed.SecretAccessKey, " \t") {
		s.Warn("the S3 credentials contain quotes or spaces: write the keys without quotes, and comments on their own lines")
	}
	if parsed.SessionToken != "" {
		return "aws_access_key_id=" + parsed.AccessKeyID + "\naws_secret_access_key=" + parsed.SecretAccessKey +
			sessionToken + parsed.SessionToken, nil
	}
	return parsed.AccessKeyID + ":" + parsed.SecretAccessKey, nil
}
