package audit

import (
	"fmt"
	"log/slog"
	"os"
)

// File is a file to which records are appended. Each record is a single write.
type File struct {
	file   *os.File
	logger *slog.Logger
}

// Open opens a file for appending. If the file does not exist, Open creates it with mode 0600.
// Every write appends at the current end of the file, so the file may be truncated while it is open
// (copytruncate of logrotate).
func Open(path string, logger *slog.Logger) (*File, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the audit log: %w: create its folder, or choose another path with --audit-log", err)
	}
	return &File{f, logger}, nil
}

// Write implements io.Writer. If Write cannot write a record, it logs this to the manager's log,
// which also contains the record itself.
func (f *File) Write(line []byte) (int, error) {
	n, err := f.file.Write(line)
	if err != nil {
		f.logger.Error("cannot write a record of the audit log to its file", "path", f.file.Name(), "error", err)
	}
	return n, err
}

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }
