package outcome

func ForgetWarnings() { typeInfos.Clear() }
