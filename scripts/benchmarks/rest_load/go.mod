module orchestra/rest_load

go 1.26
