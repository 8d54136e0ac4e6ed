package backupfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// ErrPassphrase means that the backup was encrypted with another passphrase.
var ErrPassphrase = errors.New("the passphrase is wrong")

// encryptedLead is the text at the beginning of every file that was encrypted with age.
const encryptedLead = "age-encryption.org/v1\n"

// These are work factors: binary logarithms of scrypt's parameter N. If the work factor grows by 1,
// an attacker needs twice the time and memory to try a passphrase. But Encrypt and Decrypt also
// need twice as much. With DefaultWork, they need 256 MiB and about a second.
const (
	DefaultWork = 18
	// DaemonWork is for daemons, whose machines may have little memory: 128 MiB. It is the minimum
	// that OWASP recommends (Password Storage Cheat Sheet, scrypt).
	DaemonWork = 17
	// maxWork limits the work that a file can demand for its decryption: about 4 GiB of memory and
	// one minute.
	maxWork = 22
)

// Encrypt returns a writer that encrypts everything with a passphrase, in the format of age, and
// writes it to `to`. The encrypted data is complete only after the writer was closed. Closing the
// writer does not close `to`.
func Encrypt(to io.Writer, passphrase string, work int) (io.WriteCloser, error) {
	recipient, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	recipient.SetWorkFactor(work)
	w, err := age.Encrypt(to, recipient)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return w, nil
}

// Decrypt returns the content of a backup. If the backup is encrypted, Decrypt calls `ask` for the
// passphrase. It returns ErrPassphrase if the passphrase is wrong.
func Decrypt(from io.Reader, ask func() (string, error)) (content io.Reader, encrypted bool, err error) {
	in := bufio.NewReaderSize(from, bufferBytes)
	lead, err := in.Peek(len(encryptedLead))
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, false, err
	}
	if string(lead) != encryptedLead {
		return in, false, nil
	}
	passphrase, err := ask()
	if err != nil {
		return nil, true, err
	}
	identity, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, true, fmt.Errorf("decrypt the backup: %w", err)
	}
	identity.SetMaxWorkFactor(maxWork)
	opened, err := age.Decrypt(in, identity)
	if wrong := (*age.NoIdentityMatchError)(nil); errors.As(err, &wrong) {
		return nil, true, ErrPassphrase
	}
	if err != nil {
		return nil, true, fmt.Errorf("decrypt the backup: %w", err)
	}
	return decrypted{opened}, true, nil
}

// decrypted replaces the errors of the decryption by messages that users understand.
type decrypted struct{ io.Reader }

// Read implements io.Reader.
func (d decrypted) Read(b []byte) (int, error) {
	n, err := d.Reader.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		// Do not wrap the error. It may contain io.ErrUnexpectedEOF, and code that reads the backup
		// would interpret this error as the end of the data.
		err = errors.New("decrypt the backup: the file is incomplete, damaged or was altered: " + err.Error())
	}
	return n, err
}
