package logforward

// Wait waits until the receivers have the complete output of all tasks.
func (f *Forwarder) Wait() { f.running.Wait() }
