// Package daemonflags reads the settings of warren-manager and warren-agent. They come from the
// command line, the environment and a configuration file (ConfigFile), in this order of precedence.
// Each daemon defines all its settings in one struct. Program.Parse fills this struct, and creates
// the help text from it. At SIGHUP, a Reloader reads the settings again.
//
// kong reads the command line and converts the values. The package calls none of kong's functions
// that look up methods by name, because they would cost a manager 10 % more memory: see
// docs/design/daemons.md.
package daemonflags
