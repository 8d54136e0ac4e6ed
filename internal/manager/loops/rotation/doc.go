// Package rotation is the control loop that completes the replacement of the cluster's CA. When
// every member has a certificate of the new CA, the loop removes the old CA. The cluster then no
// longer trusts the old CA or any certificate that the old CA has issued.
//
// Start with decide. authority.Rotate starts a replacement: members trust both CAs, the new CA
// issues certificates, and members renew their certificates when they receive the new CA. All of
// this is in the state, so the next leader can complete a replacement. A node that is down delays
// the replacement until it reconnects or is removed, because otherwise it could never reconnect.
// authority.Trust reports the progress.
package rotation
