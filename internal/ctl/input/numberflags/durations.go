package numberflags

import (
	"errors"
	"reflect"

	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/internal/times"
)

// duration is the parser of flags whose value is a duration.
func duration() kong.Mapper {
	return kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
		token := ctx.Scan.Pop()
		text := token.String()
		// A word that begins with a dash is the next flag, so the value of this flag is missing.
		// But -3s is meant as a value.
		if token.IsEOL() || !token.IsValue() && (len(text) < 2 || text[1] != '.' && (text[1] < '0' || text[1] > '9')) {
			return errors.New("the duration is missing: " + times.DurationForm)
		}
		d, err := times.ParseDuration(text)
		if err != nil {
			return err
		}
		target.SetInt(int64(d))
		return nil
	})
}
