package disk

import "golang.org/x/sys/windows"

// ID returns the file index, which NTFS does not reuse.
func (s systemFile) ID() (uint64, error) {
	var info windows.ByHandleFileInformation
	err := windows.GetFileInformationByHandle(windows.Handle(s.f.Fd()), &info)
	return uint64(info.FileIndexHigh)<<32 | uint64(info.FileIndexLow), err
}
