package document

import (
	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
)

// Model returns the model of a daemon's flags.
func Model(p daemonflags.Program, into any) (*kong.Application, error) {
	parser, err := p.Parser(into)
	if err != nil {
		return nil, err
	}
	return parser.Model, nil
}
