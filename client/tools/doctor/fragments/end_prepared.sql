-- What to do about a prepared transaction.
'-- Only the program that prepared it knows whether it needs COMMIT PREPARED or ROLLBACK PREPARED.'
