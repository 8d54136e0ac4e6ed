// Package contexts stores what warrenctl needs to access clusters from machines without a manager.
// Each context is a file with the user's key and certificate, the cluster's CA and the managers'
// addresses.
//
// Start with Context, the content of one file, and Store, the folder that contains the files and
// the name of the current context. Everybody who has a file can act as its user, so only its owner
// may read it. Files are replaced as a whole: if a command is killed, the old file remains. Keeper
// renews a context's certificate while commands use the context. Package command decides which
// context a command uses.
package contexts
