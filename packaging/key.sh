# Chooses the key that signs. Scripts set the variables key and work, and then source this file.
#
# key names a secret key in the caller's gpg, by id, fingerprint or mail address. If it is empty, a
# temporary key signs: this shows that the files are complete, but not who made them. Afterwards, key
# is the fingerprint. The folder work and the temporary key are deleted when the script ends.
trap '[ ! -d "$work/gnupg" ] || gpgconf --kill all; rm -rf "$work"' EXIT
if [ -z "$key" ]; then
	echo "No key was given (KEY=...), so a temporary key signs. Do not publish the result." >&2
	export GNUPGHOME=$work/gnupg
	mkdir -m 700 "$GNUPGHOME"
	key=temporary@warren.invalid
	gpg --batch --quiet --passphrase '' --quick-generate-key "Temporary key <$key>" rsa2048 sign never 2>/dev/null
fi
found=$(gpg --batch --with-colons --list-secret-keys -- "$key" 2>/dev/null | awk -F: '$1 == "sec" { getline; print $10 }') || true
if [ "$(wc -w <<<"$found")" != 1 ]; then
	echo "KEY=$key must name exactly one secret key: \"gpg --list-secret-keys\" prints their fingerprints" >&2
	exit 1
fi
key=$found
