package deploycmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"filippo.io/age/armor"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxPlainBytes is the size of the largest config.
const maxPlainBytes = 1_024_000

// StackEncrypt is the command `stack encrypt`.
type StackEncrypt struct {
	Stack string   `arg:"" complete:"stack" help:"Name of the stack. It need not exist yet."`
	Files []string `arg:"" optional:"" name:"file" help:"File to encrypt as FILE.age, or - for standard input and output."`
}

// Help returns the text below the usage line.
func (StackEncrypt) Help() string {
	return "Commit FILE.age, and name FILE in the Compose file. Only this cluster can decrypt the file, and only for the deploys of " +
		"`stack follow` with this stack. Without a file, the command prints the public key for `age --recipient`.\n\n" +
		"Example:\n\n    warrenctl stack encrypt shop deploy/db_password"
}

// Run runs the command.
func (c *StackEncrypt) Run(ctx context.Context, s *command.Session) error {
	if err := compose.CheckStackName(c.Stack); err != nil {
		return failure.Usagef("%v", err)
	}
	keys, err := s.Git.GetStackKeys(ctx, &warrenv1.GetStackKeysRequest{Stack: c.Stack})
	if err != nil {
		return err
	}
	if len(c.Files) == 0 {
		return s.Print(keys.GetRecipient())
	}
	recipient, err := agessh.ParseRecipient(keys.GetRecipient())
	if err != nil {
		return err
	}
	return command.ForEach(c.Files, func(name string) error {
		if name == "-" {
			return encrypt(s.Out, s.In, "the input", recipient)
		}
		if err := encryptFile(name, recipient); err != nil {
			return err
		}
		s.Err.Printf("Wrote %s.age. Commit it, and add %[1]s to .gitignore.", name)
		return nil
	})
}

func encryptFile(name string, recipient age.Recipient) error {
	if strings.HasSuffix(name, ".age") {
		return failure.Usagef("%s is encrypted already: name the file with the plain text", name)
	}
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	var encrypted bytes.Buffer
	if err := encrypt(&encrypted, file, name, recipient); err != nil {
		return err
	}
	return os.WriteFile(name+".age", encrypted.Bytes(), 0o644)
}

// encrypt writes age's text format, which survives Git's conversion of line ends.
func encrypt(to io.Writer, from io.Reader, name string, recipient age.Recipient) error {
	plain, err := io.ReadAll(io.LimitReader(from, maxPlainBytes+1))
	if err != nil {
		return err
	}
	if len(plain) > maxPlainBytes {
		return failure.Usagef("%s is too large: encrypted files are limited to 1,024,000 bytes", name)
	}
	text := armor.NewWriter(to)
	w, err := age.Encrypt(text, recipient)
	if err != nil {
		return err
	}
	_, err = w.Write(plain)
	return errors.Join(err, w.Close(), text.Close())
}
