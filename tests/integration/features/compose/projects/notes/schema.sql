create table notes (number int primary key);
