// chi, Echo and Gin, each wired as in the package's comment.

package behaviour

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"

	"pg-idempotency/idempotency"
)

func chiShop(t *testing.T) *shop {
	s := newShop(t, idempotency.Options{})
	once, authenticate := s.once, chimiddleware.RequestID
	router := chi.NewRouter()
	router.Use(chimiddleware.Recoverer, chimiddleware.Compress(5))
	router.Use(authenticate, once.Wrap)
	router.Post("/api/{ending}", func(w http.ResponseWriter, r *http.Request) {
		s.runs.Add(1)
		switch ending := chi.URLParam(r, "ending"); ending {
		case "error":
			http.Error(w, "planned", 400)
		case "panic":
			panic("planned")
		default:
			w.Header().Set("Content-Type", "text/plain")
			io.WriteString(w, ending)
		}
	})
	return s.serve(once.WrapServer(router))
}

func echoShop(t *testing.T) *shop {
	s := newShop(t, idempotency.Options{})
	once, router := s.once, echo.New()
	router.Logger.SetOutput(io.Discard)
	router.Use(middleware.Recover(), middleware.Gzip())
	router.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error {
			c.Set("user", c.Request().Header.Get("User"))
			err := next(c)
			if c.Param("ending") == "footer" {
				io.WriteString(c.Response(), " and a footer")
			}
			return err
		}
	})
	api := router.Group("/api")
	api.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error {
			user, _ := c.Get("user").(string)
			if !once.Claim(c.Response(), c.Request(), user) {
				return nil
			}
			return next(c)
		}
	})
	api.POST("/:ending", func(c echo.Context) error {
		s.runs.Add(1)
		switch c.Param("ending") {
		case "error":
			return echo.NewHTTPError(400, "planned")
		case "failure":
			return errors.New("planned")
		case "panic":
			panic("planned")
		case "silent":
			return nil
		case "empty":
			return c.NoContent(204)
		case "redirect":
			return c.Redirect(303, "/thanks")
		}
		return c.JSON(201, map[string]string{"form": c.FormValue("a") + c.FormValue("b")})
	})
	return s.serve(once.WrapServer(router))
}

func echo5Shop(t *testing.T) *shop {
	s := newShop(t, idempotency.Options{})
	once, router := s.once, echo5.New()
	router.Use(func(next echo5.HandlerFunc) echo5.HandlerFunc {
		return func(c *echo5.Context) error {
			if !once.Claim(c.Response(), c.Request(), "ann") {
				return nil
			}
			return next(c)
		}
	})
	router.POST("/api/:ending", func(c *echo5.Context) error {
		s.runs.Add(1)
		if c.Param("ending") == "error" {
			return echo5.NewHTTPError(400, "planned")
		}
		return c.JSON(201, map[string]string{"form": c.FormValue("a") + c.FormValue("b")})
	})
	return s.serve(once.WrapServer(router))
}

func ginShop(t *testing.T) *shop {
	s := newShop(t, idempotency.Options{})
	gin.SetMode(gin.TestMode)
	once, router := s.once, gin.New()
	router.Use(gin.RecoveryWithWriter(io.Discard), func(c *gin.Context) {
		c.Set("user", c.GetHeader("User"))
		c.Next()
		if len(c.Errors) > 0 && !c.Writer.Written() {
			c.JSON(422, gin.H{"error": c.Errors.Last().Error()})
		} else if c.Param("ending") == "footer" {
			c.Writer.WriteString(" and a footer")
		}
		fmt.Fprint(&s.log, "Gin's status is ", c.Writer.Status())
	})
	router.POST("/public", func(c *gin.Context) { c.Status(201) })
	api := router.Group("/api")
	api.Use(func(c *gin.Context) {
		if !once.Claim(c.Writer, c.Request, c.GetString("user")) {
			c.Abort()
		}
	})
	api.POST("/:ending", func(c *gin.Context) {
		s.runs.Add(1)
		respondInGin(c)
	})
	return s.serve(once.WrapServer(router))
}

func respondInGin(c *gin.Context) {
	switch c.Param("ending") {
	case "error":
		c.Error(errors.New("planned"))
	case "bind":
		c.BindJSON(new(struct{}))
	case "failure":
		c.AbortWithStatus(500)
	case "panic":
		panic("planned")
	case "silent":
	case "empty":
		c.Status(200)
		c.Status(204) // Gin sends only the last status
	case "redirect":
		c.Redirect(303, "/thanks")
	case "stream":
		count := 0
		c.Stream(func(io.Writer) bool {
			count++
			c.SSEvent("count", count)
			return count < 3
		})
	default:
		c.JSON(201, gin.H{"form": c.PostForm("a") + c.Query("b")})
	}
}

var shops = map[string]func(*testing.T) *shop{
	"chi": chiShop, "echo": echoShop, "echo5": echo5Shop, "gin": ginShop,
}

// forEach runs a test for each case such as "gin/error", which names a shop and an ending.
func forEach(t *testing.T, cases map[string]int, test func(s *shop, path string, status int)) {
	for name, status := range cases {
		framework, ending, _ := strings.Cut(name, "/")
		t.Run(name, func(t *testing.T) { test(shops[framework](t), "/api/"+ending, status) })
	}
}

const form = "application/x-www-form-urlencoded"

func TestResponseOfAFrameworkIsAsWithoutAKeyAndReplayed(t *testing.T) {
	forEach(t, map[string]int{
		"chi/order": 200, "chi/error": 400,
		"echo/order": 201, "echo/error": 400, "echo/silent": 200, "echo/empty": 204,
		"echo/redirect": 303, "echo/footer": 201,
		"echo5/order": 201, "echo5/error": 400,
		"gin/order": 201, "gin/error": 422, "gin/bind": 400, "gin/silent": 200, "gin/empty": 204,
		"gin/redirect": 303, "gin/footer": 201, "gin/stream": 200,
	}, func(s *shop, path string, status int) {
		replay := s.expectReplayed(path+"?b=2", "a=1", "Content-Type", form)
		expect(s.T, "status", replay.status, status)
		other := s.post(path+"?b=3", s.key, "a=1", "Content-Type", form)
		s.expectProblem(other, 422, "idempotency_key_reuse")
	})
}

func TestFailureInAFrameworkIsAsWithoutAKeyAndUnknown(t *testing.T) {
	forEach(t, map[string]int{
		"chi/panic": 500, "echo/failure": 500, "echo/panic": 500,
		"gin/failure": 500, "gin/panic": 500,
	}, func(s *shop, path string, status int) {
		expect(s.T, "status", s.expectAsWithoutAKey(path, "").status, status)
		s.expectProblem(s.post(path, s.key, ""), 409, "outcome_unknown")
		expect(s.T, "failures", len(s.events.with("failed")), 1)
	})
}

// Echo's own bridge writes a returned error after Wrap, which must not take it for a success.
func TestWrapInsideOfEchoLeavesALateErrorAlone(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	router := echo.New()
	router.Use(echo.WrapMiddleware(s.once.Wrap))
	router.POST("/", func(echo.Context) error { return echo.NewHTTPError(400, "planned") })
	expect(t, "status", s.serve(router).expectAsWithoutAKey("/", "").status, 400)
	s.expectProblem(s.post("/", s.key, ""), 409, "outcome_unknown")
}

func TestFrameworkSeesTheStatusOfAReplay(t *testing.T) {
	s := ginShop(t)
	s.expectReplayed("/api/order", "")
	expect(t, "lines", len(s.log.with("Gin's status is 201")), 3)
}

func TestPublicRouteIsLoggedOnceAndAMissingOneNever(t *testing.T) {
	s := ginShop(t)
	for range 2 {
		s.expectAsWithoutAKey("/public", "")
		s.expectAsWithoutAKey("/missing", "")
	}
	expect(t, "warnings", len(s.log.with("no user")), 1)
	expect(t, "warnings about the route", len(s.log.with("POST /public")), 1)
}

func TestClaimWithoutWrapServerFailsInPlaceOfRunningUnprotected(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.once.Claim(w, r, "ann") {
			created(w, r)
		}
	}))
	expect(t, "status without a key", s.post("/", "", "").status, 201)
	s.expectProblem(s.post("/", s.key, ""), 500, "internal_error")
	expect(t, "lines", len(s.log.with("has not passed WrapServer")), 1)
}

func TestNestedWrappersClaimOnceAndStoreASilentSuccess(t *testing.T) {
	s := newShop(t, idempotency.Options{})
	silent := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.runs.Add(1) })
	s.serve(s.once.WrapServer(s.once.Wrap(s.once.Wrap(silent)))).expectReplayed("/", "")
}
