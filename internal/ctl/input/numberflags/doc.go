// Package numberflags parses flags whose values are numbers or durations. Its errors explain which values
// are valid. It checks only the range of a flag's type; managers check all other limits.
package numberflags
