package fdstore

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"golang.org/x/sys/unix"
)

// sendTimeout limits how long Keep and Drop wait for systemd to receive a message.
const sendTimeout = time.Second

// maxNames limits the total length of the names of all files, in bytes, with a colon after each
// name. systemd passes the names to the next process in one environment variable, LISTEN_FDNAMES
// (sd_listen_fds(3)). The kernel refuses to start a process if a variable, including its name, is
// longer than 32 pages (MAX_ARG_STRLEN, execve(2)).
const maxNames = 32*4096 - len("LISTEN_FDNAMES=") - 1

// ErrFull means that systemd cannot keep another file: with one more name, the list of names would
// be so long that the next process could not start.
var ErrFull = errors.New("systemd keeps so many open files for this process that it could not pass more names to the next process")

// Store is systemd's file descriptor store for this process. It is safe for concurrent use.
type Store struct {
	socket string // systemd's notification socket; empty without systemd

	mu        sync.Mutex
	conn      *net.UnixConn         // opened with the first message
	inherited map[string][]*os.File // by name; the files that were not taken yet
	held      map[string]struct{}   // the names of the files that systemd holds
	size      int                   // total length of these names in bytes, with a colon after each
}

// Inherit returns the store with the files that an earlier process kept. Call it once, and before
// this process starts other processes: Inherit removes the environment variables that describe the
// files, so that other processes do not use them.
func Inherit() *Store {
	s := &Store{socket: os.Getenv("NOTIFY_SOCKET"), inherited: map[string][]*os.File{}, held: map[string]struct{}{}}
	for _, file := range activation.Files(true) {
		s.inherited[file.Name()] = append(s.inherited[file.Name()], file)
		s.hold(file.Name())
	}
	return s
}

// hold adds a name to s.held, the names of the files that systemd keeps open for this process. It
// returns false, and does not add the name, if all names together would be longer than maxNames.
// This never happens for names from an earlier process, because they were within this limit.
func (s *Store) hold(name string) bool {
	if _, held := s.held[name]; held {
		return true
	}
	if s.size+len(name)+1 > maxNames {
		return false
	}
	s.held[name] = struct{}{}
	s.size += len(name) + 1
	return true
}

// release removes a name from s.held, because systemd no longer keeps this file open.
func (s *Store) release(name string) {
	if _, held := s.held[name]; held {
		delete(s.held, name)
		s.size -= len(name) + 1
	}
}

// Keep passes a duplicate of an open file descriptor to systemd, which keeps the file open under
// the given name. It may be called again for the same file. Names are ASCII without colons, at most
// 255 characters. Use short names: Keep returns ErrFull if the names of all files together are too
// long.
func (s *Store) Keep(name string, file *os.File) error {
	if s.socket == "" {
		return nil
	}
	s.mu.Lock()
	room := s.hold(name)
	s.mu.Unlock()
	if !room {
		return fmt.Errorf("store the open file %s in systemd: %w", name, ErrFull)
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return fmt.Errorf("store the open file %s in systemd: %w", name, err)
	}
	var sent error
	// By default, systemd drops a pipe from its store when the pipe's last writer closes it. FDPOLL=0
	// prevents this, because the agent must still read what is in the pipe.
	err = raw.Control(func(fd uintptr) {
		sent = s.send("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, unix.UnixRights(int(fd)))
	})
	if err := errors.Join(err, sent); err != nil {
		return fmt.Errorf("store the open file %s in systemd: %w", name, err)
	}
	return nil
}

// Drop makes systemd close the files with this name. If this process has inherited a file with this
// name and not taken it, Drop closes the inherited copy, too.
func (s *Store) Drop(name string) error {
	if file := s.Take(name); file != nil {
		file.Close()
	}
	if s.socket == "" {
		return nil
	}
	if err := s.send("FDSTOREREMOVE=1\nFDNAME="+name, nil); err != nil {
		return fmt.Errorf("remove the open file %s from systemd: %w", name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.release(name)
	return nil
}

// Take returns the file that an earlier process kept with this name. It returns nil if there is no
// such file, or if the file was taken already. systemd continues to hold its copy.
func (s *Store) Take(name string) *os.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := s.inherited[name]
	delete(s.inherited, name)
	if len(files) == 0 {
		return nil
	}
	// There is one file for each name, unless an earlier process kept several files under the same
	// name by mistake. In that case, return the last file and close the others.
	for _, file := range files[:len(files)-1] {
		file.Close()
	}
	return files[len(files)-1]
}

// Inherited returns the sorted names of the inherited files that were not taken.
func (s *Store) Inherited() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := make([]string, 0, len(s.inherited))
	for name := range s.inherited {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Close closes the inherited files that were not taken. systemd continues to hold its copies.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, files := range s.inherited {
		for _, file := range files {
			file.Close()
		}
		delete(s.inherited, name)
	}
	if s.conn == nil {
		return nil
	}
	return s.conn.Close()
}

// send sends a message to systemd. The parameter `rights` contains the file descriptors to send
// with the message, encoded by unix.UnixRights.
func (s *Store) send(message string, rights []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Net: "unixgram", Name: strings.TrimPrefix(s.socket, "unix:")})
		if err != nil {
			return fmt.Errorf("send a message to systemd: %w", err)
		}
		s.conn = conn
	}
	if err := s.write([]byte(message), rights); err != nil {
		s.conn.Close() // a restarted systemd listens on a new socket at the same path
		s.conn = nil
		return fmt.Errorf("send a message to systemd: %w", err)
	}
	return nil
}

// write sends a message with file descriptors. It calls sendmsg(2) itself, because package net
// sends descriptors only through sockets that are not connected. The caller holds s.mu.
func (s *Store) write(message, rights []byte) error {
	if err := s.conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = raw.Write(func(fd uintptr) bool {
		sent = unix.Sendmsg(int(fd), message, rights, nil, unix.MSG_NOSIGNAL)
		return sent != unix.EAGAIN
	})
	return errors.Join(err, sent)
}
