// Package warren only embeds the file VERSION, which packages in other folders cannot embed. The
// programs are in cmd, and ARCHITECTURE.md describes their code.
package warren

import _ "embed" // for the file

// VersionFile contains the number of the release that this source is, or will become.
//
//go:embed VERSION
var VersionFile string
