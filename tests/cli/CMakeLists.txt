outrider_subfolders()
