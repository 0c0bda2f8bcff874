// Routes on Echo, which writes the response of a returned error only after its middleware.
// echo_test.py calls them.
package main

import (
	"encoding/json"
	"net/http"

	"github.com/labstack/echo/v4"
)

// echoRoutes has Echo's plain bridge below /echo/plain, and also writeErrors below /echo/whole.
func echoRoutes(once AtMostOnce) http.Handler {
	e := echo.New()
	e.Use(recoverInEcho)
	e.POST("/echo/plain/:ending", handleInEcho, echo.WrapMiddleware(once.Wrap))
	api := e.Group("/echo/whole")

	writeErrors := func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error {
			if err := next(c); err != nil {
				c.Error(err)
			}
			return nil
		}
	}
	api.Use(echo.WrapMiddleware(once.Wrap), writeErrors)

	api.POST("/:ending", handleInEcho)
	return e
}

func recoverInEcho(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) (err error) {
		defer func() {
			if recover() != nil {
				err = echo.ErrInternalServerError
			}
		}()
		return next(c)
	}
}

func handleInEcho(c echo.Context) error {
	var s script
	check(json.Unmarshal([]byte(c.Request().Header.Get("Script")), &s))
	perform(c.Request(), pool, s.Actions, new([]string))
	switch c.Param("ending") {
	case "error":
		return echo.NewHTTPError(s.Status, "planned")
	case "late_panic":
		check(c.String(s.Status, "planned"))
		panic("planned")
	}
	return c.String(s.Status, "done")
}
