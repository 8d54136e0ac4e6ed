package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	// ErrMissing means that the target works, but does not have a file.
	ErrMissing = errors.New("the file does not exist")
	// ErrFull means that the disk of a folder is almost full.
	ErrFull = errors.New("too little space is left")
)

// Target is the place where the backups of a schedule are stored.
type Target interface {
	// List returns the files whose names have this prefix.
	List(ctx context.Context, prefix string) ([]File, error)
	// Read opens a complete file.
	Read(ctx context.Context, name string) (io.ReadCloser, error)
	// Write stores the content of `from`, about expected() bytes, in a file. It reads the file back
	// with `check`. If anything fails, there is no complete file with this name afterwards. But if
	// ctx is canceled during the check, the file can stay, because the next leader checks it again.
	Write(ctx context.Context, name string, from io.Reader, expected func() int64, check func(io.Reader) error) error
	Remove(ctx context.Context, f File) error
	Close()
}

// File is a file in a target, or a folder if its name ends with a slash.
type File struct {
	Name string
	Size int64
	// Incomplete is set if the write was interrupted. It identifies the file for the target.
	Incomplete string
}

// In returns the file with the name of its folder before its own name.
func (f File) In(dir string) File {
	f.Name = dir + "/" + f.Name
	return f
}

// Settings say where a target is.
type Settings struct {
	To          string // as in ScheduledBackup
	S3          *warrenv1.S3Settings
	Credentials string   // for S3, in a format of specs.ParseS3Credentials
	CAs         []string // the private CAs that the cluster trusts
	Manager     string   // the hostname of this manager
}

// Open returns a target, without contacting it.
func Open(s Settings) (Target, error) {
	name, prefix, ok := specs.S3Location(s.To)
	if !ok {
		return folder{path: s.To, manager: s.Manager}, nil
	}
	credentials, err := specs.ParseS3Credentials(s.Credentials)
	if err != nil {
		return nil, Finalf("%s: %w", cmp.Or(texts.WithPrefix("secret ", s.S3.GetCredentialsSecret()), s.To), err)
	}
	return newBucket(name, prefix, s.S3, credentials, s.CAs...)
}

type finalError struct{ error }

// Unwrap returns the cause.
func (e *finalError) Unwrap() error { return e.error }

// Finalf returns an error that will not disappear by itself, so the backup is not tried again.
func Finalf(format string, args ...any) error { return &finalError{fmt.Errorf(format, args...)} }

// IsFinal reports whether err wraps an error of Finalf.
func IsFinal(err error) bool { return errors.As(err, new(*finalError)) }
