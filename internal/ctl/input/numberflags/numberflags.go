package numberflags

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
)

// Flags returns the parser option that makes every numeric flag and argument, and every duration, use
// this package's parsers and error messages.
func Flags() kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		return errors.Join(
			kong.KindMapper(reflect.Uint32, whole(32)).Apply(k),
			kong.KindMapper(reflect.Uint64, whole(64)).Apply(k),
			kong.KindMapper(reflect.Float64, fraction()).Apply(k),
			kong.TypeMapper(reflect.TypeFor[time.Duration](), duration()).Apply(k),
		)
	})
}

// whole returns the parser of flags whose value is a whole number of at least 0.
func whole(bits int) kong.Mapper {
	return kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
		text, err := value(ctx)
		if err != nil {
			return err
		}
		n, err := strconv.ParseUint(text, 10, bits)
		switch {
		case errors.Is(err, strconv.ErrRange):
			return fmt.Errorf("%q is too large: the maximum is %d", text, n)
		case err != nil:
			return fmt.Errorf("%q is not a whole number of at least 0", text)
		}
		target.SetUint(n)
		return nil
	})
}

func fraction() kong.Mapper {
	return kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
		text, err := value(ctx)
		if err != nil {
			return err
		}
		n, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return fmt.Errorf("%q is not a number such as 0.25", text)
		}
		target.SetFloat(n)
		return nil
	})
}

// value returns the next word. A word that begins with a dash is the next flag, but -1 is meant as
// a number.
func value(ctx *kong.DecodeContext) (string, error) {
	token := ctx.Scan.Pop()
	text := token.String()
	if token.IsEOL() || !token.IsValue() && strings.Trim(text, "-.0123456789") != "" {
		return "", errors.New("the number is missing")
	}
	return text, nil
}
