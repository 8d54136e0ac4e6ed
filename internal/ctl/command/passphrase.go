package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/texts"
)

// MaxSecretBytes limits the size of a key or passphrase.
const MaxSecretBytes = 4 << 10

// InputTerminal returns the terminal on which the user types, or nil.
func (s *Session) InputTerminal() *os.File {
	f, ok := s.In.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return nil
	}
	return f
}

// AskSecret asks for a secret on a terminal without showing the input. Without a terminal it reads a
// line of standard input.
func (s *Session) AskSecret(ctx context.Context, what string) (string, error) {
	tty := s.InputTerminal()
	if tty == nil {
		return readLine(s.In)
	}
	fd := int(tty.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("ask for the %s: %w", what, err)
	}
	fmt.Fprintf(s.Err, "%s: ", what)
	type answer struct {
		text []byte
		err  error
	}
	typed := make(chan answer, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		typed <- answer{text, err}
	}()
	select {
	case a := <-typed:
		s.Err.Printf("")
		if a.err != nil {
			return "", fmt.Errorf("ask for the %s: %w", what, a.err)
		}
		return string(a.text), nil
	case <-ctx.Done(): // the reading goroutine is abandoned, because the program ends
		_ = term.Restore(fd, before)
		s.Err.Printf("")
		return "", failure.ErrInterrupted
	}
}

// Ask asks a question and returns the line that the user types. The terminal shows the input.
func (s *Session) Ask(ctx context.Context, question string) (string, error) {
	fmt.Fprintf(s.Err, "%s ", question)
	type answer struct {
		text string
		err  error
	}
	typed := make(chan answer, 1)
	go func() {
		text, err := bufio.NewReader(io.LimitReader(s.In, MaxSecretBytes)).ReadString('\n')
		typed <- answer{text, err}
	}()
	select {
	case a := <-typed:
		if errors.Is(a.err, io.EOF) { // Ctrl-D does not start a new line
			s.Err.Printf("")
			a.err = nil
		}
		return strings.TrimSpace(a.text), a.err
	case <-ctx.Done():
		s.Err.Printf("")
		return "", failure.ErrInterrupted
	}
}

// readLine reads one line and returns it without the line break.
func readLine(from io.Reader) (string, error) {
	line, err := bufio.NewReader(io.LimitReader(from, MaxSecretBytes)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	return strings.TrimRight(line, "\r\n"), nil
}

// PassphraseFlag contains the flag for the file with the passphrase.
type PassphraseFlag struct {
	PassphraseFile string `help:"File that contains the passphrase with which the backup is encrypted." placeholder:"PATH" type:"existingfile"`
}

// read returns the content of the file, or an empty string if no file was given.
func (p PassphraseFlag) read() (string, error) {
	if p.PassphraseFile == "" {
		return "", nil
	}
	f, err := os.Open(p.PassphraseFile)
	if err != nil {
		return "", fmt.Errorf("read the passphrase: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, MaxSecretBytes))
	if err != nil {
		return "", fmt.Errorf("read the passphrase: %w", err)
	}
	passphrase := strings.TrimRight(string(text), "\r\n")
	if passphrase == "" {
		return "", failure.Usagef("--passphrase-file %s: the file is empty", p.PassphraseFile)
	}
	return passphrase, nil
}

// Ask returns the passphrase for opening an encrypted backup.
func (p PassphraseFlag) Ask(ctx context.Context, s *Session) (string, error) {
	passphrase, err := p.read()
	if err != nil || passphrase != "" {
		return passphrase, err
	}
	if s.InputTerminal() == nil {
		return "", failure.Usagef("the backup is encrypted: give --passphrase-file FILE with the file that contains the passphrase")
	}
	return s.AskSecret(ctx, "Passphrase")
}

// NewPassphraseFlags contains the flags for the passphrase of a new backup.
type NewPassphraseFlags struct {
	Encrypt bool `xor:"passphrase" help:"Ask for a passphrase, and encrypt the backup with it. To read it from a file, use --passphrase-file instead."`
	PassphraseFlag
}

// Given reports whether the user wants to encrypt the backup with a new passphrase.
func (p NewPassphraseFlags) Given() bool { return p.Encrypt || p.PassphraseFile != "" }

// Choose returns the passphrase for a new backup. If the backup must be encrypted, or the user wants
// it, but there is no file, choose asks for the passphrase. It returns "" for a backup without
// encryption.
func (p NewPassphraseFlags) Choose(ctx context.Context, s *Session, must bool) (string, error) {
	if p.Encrypt && p.PassphraseFile != "" {
		return "", failure.Usagef("give --encrypt or --passphrase-file, not both")
	}
	passphrase, err := p.read()
	if err == nil && texts.Decode([]byte(passphrase)) != passphrase {
		return "", failure.Usagef("--passphrase-file %s: the file begins with a byte order mark, which nobody can type: save the file as UTF-8 without this mark", p.PassphraseFile)
	}
	if err == nil && passphrase == "" && (must || p.Encrypt) {
		return s.choosePassphrase(ctx)
	}
	return passphrase, err
}

// choosePassphrase asks the user to choose a passphrase.
func (s *Session) choosePassphrase(ctx context.Context) (string, error) {
	if s.InputTerminal() == nil {
		return "", failure.Usagef("the backup needs a passphrase, but there is no terminal to ask for it: give a file with --passphrase-file")
	}
	first, err := s.AskSecret(ctx, "Passphrase")
	if err != nil {
		return "", err
	}
	if first == "" {
		return "", failure.Usagef("the passphrase is empty")
	}
	second, err := s.AskSecret(ctx, "Repeat it")
	if err != nil {
		return "", err
	}
	if first != second {
		return "", failure.Usagef("the two passphrases are different: nothing was changed")
	}
	return first, nil
}

// SecretFrom returns the content of a file without spaces around it. The name "-" means standard input.
func (s *Session) SecretFrom(file string) (string, error) {
	from := s.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		from = f
	}
	text, err := io.ReadAll(io.LimitReader(from, MaxSecretBytes))
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(texts.Decode(text))
	if secret == "" {
		return "", failure.Usagef("%s is empty", file)
	}
	return secret, nil
}

// Confirm returns an error unless the user agrees. `flag` is the flag that skips the question.
func (s *Session) Confirm(ctx context.Context, question, flag string) error {
	if s.InputTerminal() == nil {
		return failure.Usagef("there is no terminal for the confirmation: give %s", flag)
	}
	got, err := s.Ask(ctx, question+" [y/N]")
	if word := strings.ToLower(got); err == nil && word != "y" && word != "yes" {
		return errors.New("nothing was changed")
	}
	return err
}
